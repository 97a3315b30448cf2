# SPDX-License-Identifier: MIT
# The project's commands. Each installs what it needs first. CI runs exactly `make test`.

SWIFT ?= swift
# Swift 6.4 has another default. The scripts rely on the folders of this one, and on its static linking.
BUILD := $(SWIFT) build --build-system native
PIKO := .build/release/piko
# The program of a release for this machine's processor, and what it is made from.
NATIVE := $(if $(filter aarch64,$(shell uname -m)),arm64,amd64)
DIST := $(CURDIR)/.build/$(NATIVE)
PYTHON := PYTHONDONTWRITEBYTECODE= .venv/bin/python
PYTEST := $(PYTHON) -m pytest -q Integration
# Whole processes mostly wait, so more tests run than there are processors.
PARALLEL := -n 10 --dist worksteal
# Debug information would cost half a minute to compile. The index is needed: SwiftPM looks for tests in it.
DEBUG := -debug-info-format none
# Compiling whole modules takes 30 % less time than the first incremental build. Once `make changed` has made an
# incremental build, the other targets use that.
WHOLE_MODULES := $(patsubst %,-Xswiftc %,-wmo -num-threads 2 -disable-batch-mode -no-emit-module-separately-wmo)
# LLVM's verifier checks the compiler, not our code.
WHOLE_MODULES += -Xswiftc -Xfrontend -Xswiftc -disable-llvm-verify
# The unit tests are compiled beside ten pytest workers. With one job for each processor, they would finish last, and
# then run on a machine that is half idle.
WHOLE_MODULES += --jobs $(shell expr $$(getconf _NPROCESSORS_ONLN) + 2)
IS_INCREMENTAL := $(shell grep -sL -e -wmo .build/tests/debug.yaml)
# A folder of its own, because SwiftPM lets only one build at a time into each.
TESTS := --scratch-path .build/tests $(if $(IS_INCREMENTAL),,$(WHOLE_MODULES))
# The XCTest half of a test run has no tests here.
TEST := $(SWIFT) test --build-system native --quiet --disable-xctest $(DEBUG)
# These run in a process of their own: their tasks would wait behind the simulations until a dial times out.
SDK_TESTS := '^PikoTests\.'
# UBSan reaches the C targets only, through -Xcc; its runtime is part of ASan's.
UBSAN := -Xcc -fsanitize=undefined -Xcc -fno-sanitize-recover=undefined
ASAN := --sanitize=address $(UBSAN) --scratch-path .build-asan $(WHOLE_MODULES)
TSAN := --sanitize=thread --scratch-path .build-tsan $(WHOLE_MODULES)

# Each step of `make test` adds what it has skipped.
SKIPS := $(CURDIR)/.build/skips.txt

section = @printf '\n==== %s\n' "$(1)"
# Builds a product for the tests. The compiler remarks on each whole module that it is not incremental.
compile = @bash -o pipefail -c '$(BUILD) --quiet $(DEBUG) $(TESTS) --product $(1) 2>&1 | sed /^remark:/d'

.PHONY: help run build programs processes test test-processes test-unit test-check compiled changed \
	test-all portable check unit engine integration fuzz sanitizers asan tsan player docs bench dist dist-program \
	arm64 emulated cgroups clean

help:
	@echo "make run        install what is missing, build, show a request through a tunnel"
	@echo "make build      the optimized program, $(PIKO)"
	@echo "make changed    the incremental build, the unit tests and the tests of the C engine"
	@echo "                with FILE=Integration/tcp/test_tcp.py, the process tests of that file instead"
	@echo "make test       every behaviour once; what CI runs"
	@echo "make test-all   also TLS and tokens everywhere with 16 loops, sanitizers, long faults, measurements"
	@echo "make unit       the unit tests; FILTER=PikoCoreTests runs those of one target"
	@echo "make docs       regenerate the pages of keys, metrics, commands and messages, and the Kubernetes manifests"
	@echo "make bench      measure against nginx and HAProxy; ROWS=\"small idle\" measures these rows only"
	@echo "                ROWS=headline: piko beside other tunnels, in five minutes"
	@echo "make dist       the files of a release in .build/dist: archive, .deb, .rpm, checksums; ARCH=arm64 for ARM"
	@echo "make clean      remove what was built"

# Uses the build of `make test`, unless the optimized program is up to date. The README puts .build/bin on the PATH.
run:
	@scripts/install-deps build
	@mkdir -p .build/bin
ifeq ($(shell find Package.swift Sources scripts/static -newer $(PIKO) 2>&1 | sed 1q),)
	@echo "Running the optimized program, $(PIKO)."
	@ln -sf $(CURDIR)/$(PIKO) .build/bin/piko
else
	@echo "Building and running the unoptimized program. For real use, run 'make build'."
	$(call compile,piko)
	@ln -sf $(CURDIR)/.build/tests/debug/piko .build/bin/piko
endif
	@PIKO_BIN=$(CURDIR)/.build/bin/piko scripts/demo

# macOS has no static programs, so this one needs the libraries of Homebrew.
build:
	@scripts/install-deps build
ifeq ($(shell uname -s),Darwin)
	@$(BUILD) -c release -debug-info-format none -Xswiftc -enforce-exclusivity=unchecked --product piko
else
	@scripts/static/build
endif

# Integration tests mostly wait, so the unit tests are compiled beside them. The tests in C start at once, while the
# program is built.
test:
	@scripts/install-deps $(if $(filter Darwin,$(shell uname -s)),test,build)
	@mkdir -p .build && rm -f $(SKIPS)
	@PIKO_SKIPS=$${PIKO_SKIPS:-$(SKIPS)} scripts/require --summary \
		$(MAKE) --no-print-directory -j3 --output-sync=target test-processes test-unit engine
test-processes: programs test-check
	@$(MAKE) --no-print-directory processes
test-unit: programs
	@$(MAKE) --no-print-directory unit
test-check:
	@scripts/install-deps test
	@$(MAKE) --no-print-directory check compiled

# Compiles the tests in Python once, so that not every worker does it.
compiled:
	@$(PYTEST) --collect-only --no-header >/dev/null

changed:
	@scripts/install-deps build
ifdef FILE
	@scripts/install-deps test
	@$(MAKE) --no-print-directory IS_INCREMENTAL=yes programs
	PIKO_BIN=$(CURDIR)/.build/tests/debug/piko $(PYTHON) -m pytest -q $(FILE) --loops 2 -m "not alone" -n 4
else
	@$(MAKE) --no-print-directory IS_INCREMENTAL=yes programs unit engine
endif

# Layers, style, a test for every promise, an entry for every message, and the linters. Each check first proves that it can fail.
check:
	$(call section,layers and style)
	scripts/check-layers --self-test
	scripts/check-layers
	scripts/check-style --self-test
	scripts/check-style
	scripts/check-promises --self-test
	scripts/check-promises
	scripts/check-messages --self-test
	scripts/check-messages
	scripts/check-selection --self-test
	scripts/check-selection
	scripts/require history scripts/check-new-files --self-test
	.venv/bin/ruff check --quiet --no-cache
	@# Pages show control characters as text, so their scripts look for them.
	.venv/bin/oxlint --deny-warnings --allow no-control-regex Sources/*/Web
	scripts/require history scripts/check-new-files

# `swift test` would also build the tools that the packages bring.
unit:
	$(call section,unit tests)
	$(call compile,pikoPackageTests)
	@$(TEST) $(TESTS) --skip-build $(if $(FILTER),--filter '$(FILTER)',--skip $(SDK_TESTS))
	@$(if $(FILTER),,$(TEST) $(TESTS) --skip-build --filter $(SDK_TESTS))

engine:
	$(call section,the C engine under AddressSanitizer and UndefinedBehaviorSanitizer)
	scripts/require asan Tests/EngineC/run asan
	@scripts/require --has asan || Tests/EngineC/run plain
	Tests/EngineC/simulation/run

integration: programs compiled processes

# What the integration tests start, from the build of the unit tests. `make test-all` starts the optimized program.
programs:
	$(call compile,piko --explicit-target-dependency-import-check error)
	$(call compile,HeadDump)

# The tests start thousands of processes. With the Swift runtime linked statically, a start costs a quarter less.
processes:
	$(call section,whole processes)
	@swiftc -static-stdlib -use-ld=lld -o .build/tests/piko @.build/tests/debug/piko.product/Objects.LinkFileList \
		-Xlinker --defsym=main=PikoApp_main -luv -lssl -lcrypto -lnghttp2 -lyaml -lzstd \
		-l_FoundationCShims -l_FoundationCollections -lswiftSynchronization
	PIKO_BIN=$(CURDIR)/.build/tests/piko $(PYTEST) --loops 2 -m "not alone and not slow" $(PARALLEL)

# For each parser. `make test-all` gives it a minute.
FUZZ_SECONDS ?= 3
fuzz:
	$(call section,fuzzing of the parsers)
	Fuzz/run --self-test
	Fuzz/run $(FUZZ_SECONDS) --jobs 2

# Hours, and the whole machine. Goes on after a failure, and says at its end what failed.
test-all:
	@scripts/install-deps test apps
	@scripts/test-all $(PARTS)

# The tests of agent, forward, SDK and a single server, with the fallbacks that macOS uses instead of Linux's calls.
# It also compiles the C files for macOS.
PORTABLE := $(addprefix Integration/,cli customers routing tcp tls traffic tunnels udp)
portable: programs
	$(call section,the portable fallbacks)
	@scripts/install-deps portable
	$(call compile,pikoPackageTests)
	scripts/check-macos --self-test
	scripts/check-macos
	scripts/check-macos --symbols .build/tests/debug
	scripts/link-portable pikoPackageTests
	@# The fallbacks cannot tell which user has connected.
	.build/portable/pikoPackageTests --testing-library swift-testing --filter PikoTests --skip onlyANamedPortAdmitsOtherUsers
	scripts/link-portable piko
	PIKO_BIN=$(CURDIR)/.build/portable/piko $(PYTHON) -m pytest -q $(PORTABLE) --loops 2 \
		-m "not (alone or slow or long or linux)" $(PARALLEL)

sanitizers:
	@scripts/require asan $(MAKE) --no-print-directory asan
	@scripts/require tsan $(MAKE) --no-print-directory tsan
asan:
	$(call section,unit tests under AddressSanitizer and UndefinedBehaviorSanitizer)
	$(BUILD) --quiet --product pikoPackageTests $(DEBUG) $(ASAN)
	UBSAN_OPTIONS=print_stacktrace=1 $(TEST) $(ASAN) --skip-build --skip $(SDK_TESTS)
	UBSAN_OPTIONS=print_stacktrace=1 $(TEST) $(ASAN) --skip-build --filter $(SDK_TESTS)
tsan:
	$(call section,the engine under ThreadSanitizer)
	PIKO_TEST_TARGET=PikoEngineTests $(BUILD) --quiet --product pikoPackageTests $(DEBUG) $(TSAN)
	PIKO_TEST_TARGET=PikoEngineTests $(TEST) $(TSAN) --skip-build
	Tests/EngineC/run tsan

# Ordinary disturbances at random moments, each time others (Integration/player). The seed of a run that failed plays it
# again: `make player SEED=123`.
PLAYER_SECONDS ?= 1200
SEED ?= $(shell date +%s)
player:
	$(call section,the player with AddressSanitizer)
	$(BUILD) --product piko $(DEBUG) $(ASAN)
	cd Integration && PIKO_BIN=$(CURDIR)/.build-asan/debug/piko UBSAN_OPTIONS=print_stacktrace=1 \
		ASAN_OPTIONS=detect_leaks=0:verify_asan_link_order=0 $(CURDIR)/.venv/bin/python -m player $(SEED) $(PLAYER_SECONDS)

# Writes the pages that are made from the program's own tables.
docs:
	scripts/message-pages
	PIKO_WRITE_DOCS=1 $(TEST) $(TESTS) --filter ConfigurationPageTests
	scripts/metrics-page .build/tests/debug/piko >.build/metrics.md && cp .build/metrics.md docs/reference/metrics.md
	scripts/package/reference .build/tests/debug/piko --markdown >.build/cli.md && cp .build/cli.md docs/reference/command-line.md
	sed -i -E "s/^(db-orders +[0-9.]+:[0-9]+ +)[0-9.]+/\1$$(.build/tests/debug/piko --version | sed 's/.* //')/" docs/operations/monitoring.md
	@scripts/install-deps test
	docker/kubernetes/write

bench: build
	@scripts/install-deps bench test
	@Benchmarks/run $(ROWS)

# ARCH=arm64 also works on an x86-64 machine.
dist: $(if $(filter arm64/x86_64,$(ARCH)/$(shell uname -m)),arm64,dist-program)
	@scripts/install-deps dist
	@ARCH=$(ARCH) scripts/dist

# As `make build`, with the current libraries of Debian 13.
dist-program:
	@scripts/install-deps sysroot
	@scripts/static/sysroot $(NATIVE) $(DIST)/sysroot
	@scripts/static/build $(DIST)
	@ln -f $(DIST)/build/release/piko $(DIST)/piko

arm64:
	@scripts/install-deps sysroot
	@scripts/arm64/build

# An agent for ARM at a server of this machine, and the reverse. Few tests at a time, because emulation is slow.
EMULATED := /tcp/test_tcp.py Integration/traffic/test_http_messages.py Integration/traffic/test_http_upgrades.py Integration/tls/test_tls.py
# This test limits idle CPU time, which the emulator multiplies.
EMULATED += -k 'not test_an_idle_connection_stays'
emulated: arm64
	@scripts/install-deps emulator
	scripts/arm64/boot
	PIKO_AGENT_BIN=.build/arm64/emulated $(PYTEST)$(EMULATED) -n 2
	PIKO_SERVER_BIN=.build/arm64/emulated $(PYTEST)$(EMULATED) -n 2

# Stalled clients on a kernel with cgroups v2, against the program of `make dist`, or PIKO_BIN.
cgroups:
	@scripts/install-deps sysroot emulator
	scripts/cgroups/boot $${PIKO_BIN:-$(DIST)/piko}
	OLD_KERNEL=1 scripts/cgroups/boot $${PIKO_BIN:-$(DIST)/piko}

clean:
	rm -rf .build .build-* .venv
