"""Each part of a Milvus in containers, with each way to be unreachable but intact: `recover` names the cause, and changes nothing.

unreachable_compose.py and unreachable_kubernetes.py each give `check_table` their site. Milvus is stopped first, so that
its files hold still.
"""

import contextlib
import hashlib
import json
import os
import re
import signal
import socket
import ssl
import tempfile
import threading
import urllib.request
from pathlib import Path

from kube import passed, run

# Every container has this variable, and no server has its value as a password.
WRONG_PASSWORD = "!env PATH"
DENIED = b"<Error><Code>AccessDenied</Code><Message>no policy allows this</Message></Error>"
FORBIDDEN = b"HTTP/1.1 403 Forbidden\r\nConnection: close\r\nContent-Length: %d\r\n\r\n%s" % (len(DENIED), DENIED)
CLOSED_PORT, HANGING_PORT, UNTRUSTED_PORT, DENYING_PORT = range(7000, 7004)


def check_table(site):
    serve(site.host, HANGING_PORT)
    serve(site.host, UNTRUSTED_PORT, tls=create_self_signed())
    serve(site.host, DENYING_PORT, FORBIDDEN)

    table = Table(site)
    table.stop("milvus")
    table.check_store()
    run("find", site.folders["store"], "-mindepth", "1", "-delete")
    table.check_bucket("bucket")
    table.check_bucket("archive")
    table.check_queue()

    site.recover(says="Recovered: ")
    assert site.read_digest() == site.digest
    passed("without a fault, all rows are recovered")


class Table:
    def __init__(self, site):
        self.site, self.config, self.stopped = site, site.read_config(), set()

    def stop(self, part):
        self.site.stop(part)
        self.stopped.add(part)

    def check_store(self):
        """Leaves the agent and the store stopped."""
        address = re.search(r"endpoints:\s+- (?:http://)?(\S+)", self.config)[1]
        # The running agent keeps the settings with which it has started.
        with_tls = {"endpoints": f"['https://{address}']"}
        self.expect("store: only the agent reaches it", "is backing it up right now", "source", with_tls)

        self.stop("agent")
        self.expect("store: failed handshake", "handshake", "source", with_tls)
        self.expect("store: wrong address", "the agent's `source.endpoints` is", "source", {"endpoints": f"['{self.site.host}:{CLOSED_PORT}']"})
        with pause_etcd(self.find_database()):
            self.expect("store: hanging", "no response")

        enable_authentication(self.site.store_address)
        self.expect("store: wrong password", "authentication failed", "source", {"user": "root", "password": WRONG_PASSWORD})
        self.expect("store: no credentials", "user name is empty")

        self.stop("store")
        self.expect("store: closed port", "so you may need no restore")

    def check_bucket(self, section):
        self.expect(f"{section}: wrong password", "SignatureDoesNotMatch", section, {"secret-key": WRONG_PASSWORD})
        for fault, scheme, port, cause in [
            ("closed port", "http", CLOSED_PORT, "connection refused"),
            ("hanging", "http", HANGING_PORT, "no response within"),
            ("untrusted certificate", "https", UNTRUSTED_PORT, "invalid peer certificate"),
            ("no permission", "http", DENYING_PORT, "AccessDenied"),
        ]:
            address = f"{self.site.host}:{port}"
            keys = {"endpoint": f"{scheme}://{address}", "timeout-secs": 2 if port == HANGING_PORT else 60, "retry": "{attempts: 1}"}
            self.expect(f"{section}: {fault}", cause, section, keys, {"MINIO_ADDRESS": address} if section == "bucket" else {})

    def check_queue(self):
        for fault, port, tls, cause in [
            ("closed port", CLOSED_PORT, "", "connection refused"),
            ("hanging", HANGING_PORT, "", "did not respond within"),
            ("untrusted certificate", UNTRUSTED_PORT, ", tls: {}", "invalid peer certificate"),
        ]:
            address = f"{self.site.host}:{port}"
            keys = {"queue": f"{{type: kafka, brokers: ['{address}']{tls}}}"}
            self.expect(f"queue: {fault}", cause, "milvus", keys, {"MQ_TYPE": "kafka", "KAFKA_BROKERLIST": address})

        # Permissions would not stop a worker that runs as root.
        folder = self.site.folders["milvus"] / "rdb_data"
        hidden = folder.rename(folder.with_name("hidden"))
        folder.symlink_to(folder.name)
        self.expect("queue: unreadable folder", "symbolic links")
        folder.unlink()
        hidden.rename(folder)

    def expect(self, cell, cause, section="source", keys=None, variables=None):
        """Runs `recover` with these keys in a section of the agent's settings, and with these variables of Milvus."""
        self.site.write_config(set_keys(self.config, section, keys or {}))
        with self.site.set_variables(variables) if variables else contextlib.nullcontext():
            before = self.read_everything()
            self.site.recover(code=2, says=cause)
            changed = before.items() ^ self.read_everything().items()
        assert not changed, f"{cell}: {changed}"
        self.site.write_config(self.config)
        passed(cell)

    def read_everything(self):
        """A running store and a running agent write by themselves, so their files are left out."""
        state, folders = {"site": self.site.describe()}, dict(self.site.folders)
        if "agent" not in self.stopped:
            del folders["archive"]
        if "store" not in self.stopped:
            del folders["store"]
            state[self.find_database()] = self.find_database().stat().st_ino

        for folder in folders.values():
            assert folder.is_dir(), folder
            state |= {file: hashlib.sha256(file.read_bytes()).hexdigest() for file in folder.rglob("*") if file.is_file()}
        return state

    def find_database(self):
        [database] = self.site.folders["store"].rglob("snap/db")
        return database


def set_keys(config, section, keys):
    """Edits YAML in the block style that `init` writes."""
    found = re.search(rf"(?m)^( *){section}:\n((?:\1 .*\n)+)", config)
    indent, body = found[1] + "  ", found[2]
    for key, value in keys.items():
        body = re.sub(rf"(?m)^{indent}{key}:.*\n({indent}[ -].*\n)*", "", body) + f"{indent}{key}: {value}\n"
    return config[: found.start(2)] + body + config[found.end(2) :]


def enable_authentication(address):
    for path, request in [
        ("user/add", {"name": "root", "password": "secret"}),
        ("role/add", {"name": "root"}),
        ("user/grant", {"user": "root", "role": "root"}),
        ("enable", {}),
    ]:
        direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        direct.open(f"http://{address}/v3/auth/{path}", json.dumps(request).encode()).close()


@contextlib.contextmanager
def pause_etcd(file):
    """Pauses the one etcd that has this file open."""
    owners = set()
    for process in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):
            if (process / "comm").read_text() != "etcd\n":
                continue
            for descriptor in (process / "fd").iterdir():
                with contextlib.suppress(OSError):
                    if descriptor.samefile(file):
                        owners.add(int(process.name))

    [owner] = owners
    os.kill(owner, signal.SIGSTOP)
    try:
        yield
    finally:
        os.kill(owner, signal.SIGCONT)


def create_self_signed():
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    with tempfile.TemporaryDirectory() as folder:
        request = "openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=untrusted -addext basicConstraints=CA:FALSE -keyout key -out cert"
        run(*request.split(), cwd=folder)
        context.load_cert_chain(f"{folder}/cert", f"{folder}/key")
    return context


def serve(host, port, response=b"", tls=None):
    """Starts a server that sends each client this response, and nothing more."""
    listener = socket.create_server((host, port))

    def respond(connection):
        with contextlib.suppress(OSError), tls.wrap_socket(connection, server_side=True) if tls else connection as client:
            client.recv(1)
            client.sendall(response)
            while client.recv(4096):
                pass

    def accept():
        while True:
            threading.Thread(target=respond, args=[listener.accept()[0]], daemon=True).start()

    threading.Thread(target=accept, daemon=True).start()
