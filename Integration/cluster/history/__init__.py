# SPDX-License-Identifier: MIT
# The parts of test_history.py: streams whose every byte can be verified, and a seeded schedule of faults.
