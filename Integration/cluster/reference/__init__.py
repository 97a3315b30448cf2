# SPDX-License-Identifier: MIT
# The reference deployment: docker/production with two customer sites and a laptop across slow links, under mixed load.
# A test takes the fixture `deployment`, causes events (events.py), and checks the outcome (workload.py).
