// SPDX-License-Identifier: MIT
// A window grows beyond what the round trip needs only for a stream that is fast and alone, while memory is plentiful.
#include "yamux_fixture.h"

enum { ID = 1, OTHER = 3, FAST = FIRST, SLOW = FIRST / 8 };

static const cuv_window *window_of(const fixture *f) { return &((const yamux_stream *)f->h[0]->stream)->window; }

static fixture *begin_transfer(void) {
    fixture *f = begin(false);
    feed(f, WINDOW, SYN, ID, 0);
    feed(f, WINDOW, SYN, OTHER, 0);
    return f;
}

// Returns the size of the window afterwards.
static uint32_t transfer(fixture *f, size_t bytes_per_ms, int milliseconds) {
    for (int i = 0; i < milliseconds; i++) {
        feed_zeroes(f, ID, cuv_smaller(bytes_per_ms, window_of(f)->open));
        turn(f->loop);
        tap_forget(f->t);
        advance_time(1);
    }
    return window_of(f)->size;
}

static void a_burst_proves_nothing(void) {
    fixture *f = begin_transfer();
    for (int i = 0; i < 40; i++) {
        feed_zeroes(f, ID, FIRST);
        turn(f->loop);
    }
    advance_time(20);
    CHECK_EQUAL(transfer(f, SLOW, 100), FIRST);
    end(f);
}

static void a_fast_reader_has_a_larger_window_until_it_slows_down(void) {
    fixture *f = begin_transfer();
    CHECK_EQUAL(transfer(f, FAST, 50), CUV_FAST_WINDOW);
    CHECK_EQUAL(transfer(f, SLOW, 500), FIRST);
    end(f);
}

static void messages_of_another_stream_shrink_it_for_a_while(void) {
    fixture *f = begin_transfer();
    CHECK_EQUAL(transfer(f, FAST, 50), CUV_FAST_WINDOW);
    feed_zeroes(f, OTHER, 100);
    CHECK_EQUAL(transfer(f, FAST, 50), FIRST);
    advance_time(5000);
    CHECK_EQUAL(transfer(f, FAST, 50), CUV_FAST_WINDOW);
    end(f);
}

static void pressure_shrinks_it(void) {
    fixture *f = begin_transfer();
    CHECK_EQUAL(transfer(f, FAST, 50), CUV_FAST_WINDOW);
    cuv_memory_set_limit(4 << 20);
    cuv_buf *others = cuv_buf_take(f->loop, 1 << 20);
    CHECK_EQUAL(transfer(f, FAST, 50), FIRST);
    cuv_buf_give(f->loop, others);
    cuv_memory_set_limit(0);
    end(f);
}

// As on a path of 50 ms on which a lost packet holds back the stream for every third round trip.
static uint32_t size_after_gaps(bool is_alone) {
    fixture *f = begin(false);
    feed(f, WINDOW, SYN, ID, 0);
    if (!is_alone) feed(f, WINDOW, SYN, OTHER, 0);
    cuv_path_learn(f->session->path, 50000000);

    for (int i = 0; i < 40; i++) {
        advance_time(50);
        transfer(f, 40000, 1);
        transfer(f, 1800, 99);
    }
    uint32_t size = window_of(f)->size;
    end(f);
    return size;
}

static void gaps_enlarge_only_the_window_of_a_stream_that_is_alone(void) {
    CHECK(size_after_gaps(true) > FIRST);
    CHECK_EQUAL(size_after_gaps(false), FIRST);
}

int main(void) {
    freeze_time();
    a_burst_proves_nothing();
    a_fast_reader_has_a_larger_window_until_it_slows_down();
    messages_of_another_stream_shrink_it_for_a_while();
    pressure_shrinks_it();
    gaps_enlarge_only_the_window_of_a_stream_that_is_alone();
    return 0;
}
