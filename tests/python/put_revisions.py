"""Repeats recorded revisions in a store, without their leases.

usage: put_revisions.py HOST:PORT FILE before|from TEXT

FILE is the output of `etcdctl watch -w json`. The revisions are those before, or from, the first key with TEXT in it.
"""

import base64
import itertools
import json
import sys
import urllib.request

address, file, side, text = sys.argv[1:]
with open(file) as lines:
    events = [event for line in lines for event in json.loads(line)["Events"]]
revision_of = lambda event: event["kv"]["mod_revision"]
border = next(revision_of(event) for event in events if text.encode() in base64.b64decode(event["kv"]["key"]))


def to_request(event):
    pair = {"key": event["kv"]["key"]}
    if event.get("type"):
        return {"requestDeleteRange": pair}
    return {"requestPut": pair | {"value": event["kv"].get("value", "")}}


for revision, group in itertools.groupby(events, revision_of):
    if (revision < border) == (side == "before"):
        body = json.dumps({"success": [to_request(event) for event in group]}).encode()
        urllib.request.urlopen(f"http://{address}/v3/kv/txn", body).close()
