# SPDX-License-Identifier: MIT
# Fixtures and helpers of test_odd_answers.py that other tests use, too.



from peer.http1 import chunked

OK = b"HTTP/1.1 200 OK\r\n"
LENGTH = b"Content-Length: 5\r\n\r\nhello"
# Browsers read "hello", but not every version of curl. test_real_apps.py shows them to a browser.
READ_BY_BROWSERS = {
    "newer version": b"HTTP/2 200\r\n" + LENGTH,
    "no minor version": b"HTTP/1 200 OK\r\n" + LENGTH,
    "no version": b"HTTP 200 OK\r\n" + LENGTH,
    "no status": b"HTTP/1.1 OK\r\n" + LENGTH,
    "byte order mark": b"\xef\xbb\xbf" + OK + LENGTH,
    "length with a unit": OK + b"Content-Length: 5 bytes\r\n\r\nhello",
    "negative length": OK + b"Content-Length: -1\r\n\r\nhello",
    "huge length": OK + b"Content-Length: 99999999999999999999999\r\n\r\nhello",
    "empty length": OK + b"Content-Length:\r\n\r\nhello",
    "chunked twice": OK + b"Transfer-Encoding: chunked\r\n" * 2 + b"\r\n" + chunked(b"hello"),
    "chunked after identity": OK + b"Transfer-Encoding: identity, chunked, chunked\r\n\r\n" + chunked(b"hello"),
    "unknown coding": OK + b"Transfer-Encoding: binary\r\n" + LENGTH,
}
