# SPDX-License-Identifier: MIT
# Fixtures and helpers of test_device_names.py that other tests use, too.


import pytest

pytestmark = [
    pytest.mark.usefixtures("own_tokens"),
    pytest.mark.tokenless("the tests make their own tokens"),
    pytest.mark.plain("the nodes have configuration files"),
]
