"""Uses what ordinary tests expect of a machine."""

import os
import pwd
import socket
import subprocess
import tempfile


def test_server():
    with socket.create_server(("127.0.0.1", 0)) as server:
        socket.create_connection(server.getsockname()).close()


def test_user_and_shell():
    with tempfile.NamedTemporaryFile(dir="/var/tmp") as file:
        subprocess.run(f"echo {pwd.getpwuid(os.getuid()).pw_name} > {file.name}", shell=True, check=True)
        assert file.read()
