# SPDX-License-Identifier: MIT
# A real Gitea, which `scripts/install-deps apps` installs.

import contextlib
import getpass
import shutil
import subprocess

from harness.needs import require
from harness.real import owned, plain_user

CONFIG = """
RUN_USER = {user}
[server]
HTTP_ADDR = 127.0.0.1
HTTP_PORT = {port}
ROOT_URL = {url}
DISABLE_SSH = true
OFFLINE_MODE = true
[database]
DB_TYPE = sqlite3
[security]
INSTALL_LOCK = true
[cron.update_checker]
ENABLED = false
"""


@contextlib.contextmanager
def installed_gitea(port, url):
    """Yields the command and the process options of a Gitea with the user ann."""
    # It refuses to run as root, and the other user may not reach the checkout.
    user = plain_user("nobody")
    home = owned(user)
    require("gitea")
    program = shutil.copy(shutil.which("gitea"), home)
    config = home / "app.ini"
    config.write_text(CONFIG.format(user=user.pw_name if user else getpass.getuser(), port=port, url=url))
    config.chmod(0o666)
    env = {"HOME": str(home), "USER": user.pw_name if user else getpass.getuser(), "PATH": "/usr/bin:/bin"}
    command = [program, "--work-path", home, "--config", config]
    account = ["--username", "ann", "--password", "correct horse", "--email", "ann@example.com"]
    for words in (["migrate"], ["admin", "user", "create", *account, "--must-change-password=false"]):
        subprocess.run([*command, *words], check=True, env=env, cwd=home, user=user and user.pw_uid, timeout=120)
    try:
        yield [*map(str, command), "web"], {"env": env, "user": user, "cwd": home}
    finally:
        shutil.rmtree(home, ignore_errors=True)
