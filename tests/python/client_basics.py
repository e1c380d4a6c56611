"""Speaks to the store at argv[1] with the Python client `etcd3`, and ends with 0 when every answer was right."""

import sys
import threading
import time

import etcd3


def keys(client):
    for i in range(5):
        client.put(f"py/{i}", f"value {i}")
    value, meta = client.get("py/3")
    assert (value, meta.key, meta.version) == (b"value 3", b"py/3", 1), (value, meta)
    assert client.get("py/none") == (None, None)
    found = [(m.key, v) for v, m in client.get_prefix("py/", sort_order="descend")]
    assert found == [(f"py/{i}".encode(), f"value {i}".encode()) for i in reversed(range(5))], found
    assert client.put_if_not_exists("py/0", "x") is False
    assert client.replace("py/0", "value 0", "changed") is True
    assert client.get("py/0")[0] == b"changed"
    assert client.delete("py/0") and not client.delete("py/0")
    assert client.delete_prefix("py/").deleted == 4


def transaction(client):
    client.put("py/t", "1")
    done, answers = client.transaction(
        compare=[client.transactions.value("py/t") == "1", client.transactions.version("py/t") > 0],
        success=[client.transactions.put("py/t", "2"), client.transactions.get("py/t")],
        failure=[client.transactions.get("py/t")],
    )
    assert done and answers[1][0][0] == b"2", answers
    done, answers = client.transaction(
        compare=[client.transactions.create("py/none") != 0],
        success=[client.transactions.put("py/none", "x")],
        failure=[client.transactions.delete("py/t")],
    )
    assert not done and client.get("py/none")[0] is None and client.get("py/t")[0] is None


def watch(client):
    events, cancel = client.watch_prefix("py/w")
    client.put("py/w1", "a")
    client.put("py/w2", "b")
    client.delete("py/w1")
    threading.Timer(15, cancel).start()
    heard = []
    for event in events:
        heard.append((type(event).__name__, event.key, event.value))
        if len(heard) == 3:
            break
    cancel()
    assert heard == [("PutEvent", b"py/w1", b"a"), ("PutEvent", b"py/w2", b"b"), ("DeleteEvent", b"py/w1", b"")], heard


def lease(client):
    short = client.lease(2)
    client.put("py/leased", "x", lease=short)
    assert client.get_lease_info(short.id).grantedTTL == 2
    for _ in range(3):
        assert [answer.TTL for answer in short.refresh()] == [2]
        time.sleep(1)
    assert client.get("py/leased")[0] == b"x", "kept alive for 3 s"
    time.sleep(4)
    assert client.get("py/leased")[0] is None, "expired"
    long = client.lease(100)
    client.put("py/leased", "y", lease=long)
    assert list(long.keys) == [b"py/leased"]
    long.revoke()
    assert client.get("py/leased")[0] is None


def lock(client):
    # Waiting for a held lock is broken in this client itself with the tenacity of today, so the lock is looked at from outside.
    with client.lock("py/lock", ttl=10) as held:
        assert held.is_acquired()
        value, meta = client.get(held.key)
        assert value == held.uuid and meta.lease_id == held.lease.id
    assert client.get(held.key)[0] is None
    other = client.lock("py/lock", ttl=10)
    assert other.acquire(timeout=5)
    assert other.release()


def upkeep(client):
    status = client.status()
    assert status.version.startswith("3.7."), status.version
    assert [list(m.peer_urls) for m in client.members] == [["http://localhost:2380"]]
    revision = client.get("py/t")[1]
    client.put("py/t", "3")
    client.compact(client.get("py/t")[1].mod_revision, physical=True)
    client.defragment()
    assert list(client.list_alarms()) == []
    assert client.hash() > 0 and revision is None


def main():
    host, port = sys.argv[1].split(":")
    client = etcd3.client(host=host, port=int(port), timeout=10)
    for step in (keys, transaction, watch, lease, lock, upkeep):
        step(client)
        print(step.__name__, "right")


main()
