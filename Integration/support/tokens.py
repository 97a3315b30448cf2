# SPDX-License-Identifier: MIT
# Fixtures and helpers of test_tokens.py that other tests use, too.



from harness.tokens import ec_key, rsa_key

KEYS = {"rsa": rsa_key(), "ec": ec_key()}
PORTS = {"proxy": "/", "upstream": "/piko/v1/upstream/web", "admin": "/status/cluster/nodes"}
