"""Sends what Lettuce 6.4, StackExchange.Redis 2.8 or Redisson 3.52 sends, with the settings in the files of `init`.

This runs in the folder `application`, under a name from WRITERS. It pushes 1, 2, 3 and so on onto a list. After each
success it prints `pause MS`, the time since the last one, and `ok N`.
"""
import binascii
import contextlib
import itertools
import math
import re
import socket
import ssl
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

NAME = Path(__file__).name
KEY = "{k}" + NAME
SLOT = binascii.crc_hqx(b"k", 0) % 16384
LOGIN = ("AUTH", "application", Path("password").read_text().strip())
TLS = ssl.create_default_context(cafile="ca.crt")


class Refused(Exception):
    """An error reply, or a write that the library fails without sending it."""

    def moved_to(self):
        """The address in a redirection. Any other error goes to the application."""
        if not str(self).startswith("MOVED "):
            raise self
        return str(self).split()[2]


class Dismissed(ConnectionError):
    """The node has closed the connection, and has said that the unanswered command has not run."""


class Settings:
    def __init__(self, name):
        self.text = Path(name).read_text()
        self.addresses = re.findall(r'"([\d.]+:\d+)"', self.text)
        named = re.search(r'(?:MASTER|ServiceName) = "(.+)"', self.text)
        self.master = named and named[1]

    def number(self, name):
        return int(re.search(name + r"[^\d\n]*(\d+)", self.text)[1])

    def seconds(self, name):
        return self.number(name) / 1000

    def require(self, *settings):
        """The replay is true only for a file with these settings."""
        for setting in settings:
            assert setting in self.text, setting


class Link:
    def __init__(self, address, connect_timeout, timeout):
        plain = socket.create_connection(tuple(address.split(":")), connect_timeout)
        plain.settimeout(timeout)
        self.socket = TLS.wrap_socket(plain, server_hostname=address.split(":")[0])
        self.replies = self.socket.makefile("rb")
        self.turn = threading.Lock()

    def __call__(self, *words):
        request = f"*{len(words)}\r\n" + "".join(f"${len(str(word))}\r\n{word}\r\n" for word in words)
        with self.turn:
            self.socket.sendall(request.encode())
            return self.read()

    def read(self):
        line = self.replies.readline().decode()
        kind, rest = line[:1], line[1:-2]
        if not line:
            raise ConnectionError("closed")
        if kind == ">" and self.read() == "dismissed":
            raise Dismissed()
        if kind == "-":
            raise Refused(rest)
        if kind in "$=" and rest != "-1":
            return self.replies.read(int(rest) + 2)[:-2].decode()
        if kind in "*%":
            return [self.read() for _ in range(int(rest) * (2 if kind == "%" else 1))]
        return rest

    def name_library(self, name, version):
        self("CLIENT", "SETINFO", "lib-name", name)
        self("CLIENT", "SETINFO", "lib-ver", version)

    def cluster(self):
        """The addresses of all nodes, and that of the key's master."""
        nodes, owner = [], None
        for words in map(str.split, self("CLUSTER", "NODES").splitlines()):
            nodes.append(words[1].split("@")[0])
            ranges = (word.split("-") for word in words[8:])
            if any(int(ends[0]) <= SLOT <= int(ends[-1]) for ends in ranges):
                owner = nodes[-1]
        return nodes, owner


class Lettuce:
    """Looks for the master only when it reconnects, and sends a write again only if it has not run."""

    def __init__(self):
        self.file = Settings("RedoubtLettuce.java")
        self.file.require("closeWhenStuck(channel);", "new Guard(channel).install();", "TimeoutOptions.enabled()")
        if not self.file.master:
            self.file.require("enableAllAdaptiveRefreshTriggers", "refreshTriggersReconnectAttempts(1)", "nodeFilter")
        self.timeout = self.file.seconds("TIMEOUT =")
        self.nodes, self.owner, self.refreshed, self.link = self.file.addresses, None, -math.inf, None

    def connect(self, address):
        link = Link(address, self.file.seconds("connectTimeout"), self.timeout)
        link("HELLO", 3, *LOGIN)
        link.name_library("Lettuce", "6.4.2.RELEASE")
        return link

    def ask_sentinels(self):
        for address in self.file.addresses:
            with contextlib.suppress(OSError):
                return ":".join(self.connect(address)("SENTINEL", "GET-MASTER-ADDR-BY-NAME", self.file.master))
        raise ConnectionError("no Sentinel answers")

    def view(self, address):
        with contextlib.suppress(OSError):
            link = self.connect(address)
            link("INFO")
            return link.cluster()

    def ask_cluster(self):
        """A refresh connects to all nodes anew, and waits for the slowest."""
        if time.monotonic() - self.refreshed >= self.file.seconds("adaptiveRefreshTriggersTimeout"):
            self.refreshed = time.monotonic()
            with ThreadPoolExecutor(len(self.nodes)) as pool:
                for view in filter(None, pool.map(self.view, self.nodes)):
                    self.nodes, self.owner = view
        if not self.owner:
            raise Refused("no node has the slot")
        return self.owner

    def write(self, number):
        deadline, pause = time.monotonic() + self.timeout, 0.001
        while time.monotonic() < deadline:
            is_sent = False
            try:
                self.link = self.link or self.connect(self.ask_sentinels() if self.file.master else self.ask_cluster())
                is_sent = True
                return self.link("RPUSH", KEY, number)
            except Refused as error:
                self.link = self.connect(error.moved_to())
            except OSError as error:
                if self.link and isinstance(error, TimeoutError):
                    time.sleep(self.file.seconds("WATCH_MS ="))
                self.link, pause = None, min(2 * pause, self.file.seconds("reconnectDelay"))
                if is_sent and not isinstance(error, Dismissed):
                    raise
                time.sleep(pause)
        raise TimeoutError("the command has timed out")


class StackExchange:
    """Keeps a connection to every node, and writes only to one that was a master when it was last asked."""

    def __init__(self, checks_roles=True):
        self.file = Settings("Redoubt.cs")
        self.file.require("BacklogPolicy.FailFast", "CloseWhenHostIsGone(socket)")
        self.check_every = self.file.number("ConfigCheckSeconds") if checks_roles else math.inf
        # This has the link of each connected master, and None for each connected replica.
        self.masters, self.owner = {}, None
        first = self.connect(self.file.addresses[0])
        if self.file.master:
            first("SENTINEL", "MASTERS")
            first("INFO", "server")
            nodes = [":".join(first("SENTINEL", "GET-MASTER-ADDR-BY-NAME", self.file.master))]
            nodes += [fields[1] for fields in first("SENTINEL", "REPLICAS", self.file.master)]
            first("SUBSCRIBE", "+switch-master")
        else:
            nodes, self.owner = first.cluster()
        for address in nodes:
            threading.Thread(target=self.keep_connected, args=[address], daemon=True).start()

    def connect(self, address):
        link = Link(address, connect_timeout=5, timeout=self.file.seconds("TimeoutMs ="))
        link(*LOGIN)
        return link

    def keep_connected(self, address):
        while True:
            with contextlib.suppress(OSError, Refused):
                self.watch(address, self.connect(address))
            # Only the first attempt after a lost connection is made at once.
            if address not in self.masters:
                time.sleep(self.file.seconds("ReconnectRetryPolicy"))
            self.masters.pop(address, None)

    def watch(self, address, link):
        link.name_library("SE.Redis", "2.8.47")
        link("CLIENT", "ID")
        while True:
            self.masters[address] = link if "role:master" in link("INFO", "replication") else None
            due = time.monotonic() + self.check_every
            while time.monotonic() < due:
                time.sleep(self.file.seconds("HeartbeatInterval"))
                # The library always reads, so it notices a closed connection without this PING.
                link("PING")

    def write(self, number):
        any_master = next(filter(None, list(self.masters.values())), None)
        try:
            return self.send(self.masters.get(self.owner) or any_master, number)
        except Refused as error:
            self.owner = error.moved_to()
            if self.owner not in self.masters:
                time.sleep(self.file.seconds("ReconnectRetryPolicy"))
            return self.send(self.masters.get(self.owner), number)

    def send(self, link, number):
        if not link:
            raise Refused("no connection to a master is available")
        return link("RPUSH", KEY, number)


class Redisson(Lettuce):
    """Waits for all disks after each lock and unlock. It borrows Lettuce's way to find the master."""

    def write(self, number):
        super().write(number)
        replicas = re.search(r"connected_slaves:(\d+)", self.link("INFO", "replication"))[1]
        if replicas == "0":
            raise Refused("there is no replica to wait for")
        # With one sync a second, the later of these waits could not succeed.
        for _ in range(3):
            self.link("EVAL", "return redis.call('INCR', KEYS[1])", 1, "{k}lock")
            if self.link("WAITAOF", 1, replicas, 400) != ["1", replicas]:
                raise Refused("the lock is not on all disks")


WRITERS = {
    "lettuce.py": Lettuce,
    "stackexchange.py": StackExchange,
    "stackexchange_unchecked.py": lambda: StackExchange(checks_roles=False),
    "redisson.py": Redisson,
}


def main():
    writer, succeeded = None, time.monotonic()
    for number in itertools.count(1):
        try:
            writer = writer or WRITERS[NAME]()
            writer.write(number)
            print(f"pause {1000 * (time.monotonic() - succeeded):.0f}\nok {number}", flush=True)
            succeeded = time.monotonic()
        except (OSError, Refused) as error:
            print(repr(error), flush=True)
        time.sleep(0.05)


main()
