# SPDX-License-Identifier: MIT
# What several test files of a topic share. No test imports from another test.
