"""The cluster's DNS: answers A queries from Services and EndpointSlices, and forwards nothing.

usage: dns.py ADDRESS PKI_FOLDER
"""

import http.client
import json
import socket
import ssl
import struct
import sys
import time

SUFFIX = ".svc.cluster.local"
CACHE_SECS = 1
TYPE_A = b"\0\1"
NO_SUCH_NAME, SERVER_FAILURE = 3, 2


def read_names(api):
    """The addresses of each name."""

    def items(path):
        api.request("GET", path + "?resourceVersion=0")
        return json.load(api.getresponse())["items"]

    names, headless = {}, set()
    for service in items("/api/v1/services"):
        name = f"{service['metadata']['name']}.{service['metadata']['namespace']}{SUFFIX}"
        if service["spec"].get("clusterIP", "None") == "None":
            headless.add(name)
        else:
            names[name] = [service["spec"]["clusterIP"]]
    for part in items("/apis/discovery.k8s.io/v1/endpointslices"):
        name = f"{part['metadata']['labels']['kubernetes.io/service-name']}.{part['metadata']['namespace']}{SUFFIX}"
        for endpoint in part.get("endpoints") or []:
            if name in headless and endpoint["conditions"].get("ready"):
                names.setdefault(name, []).extend(endpoint["addresses"])
                if "hostname" in endpoint:
                    names[f"{endpoint['hostname']}.{name}"] = endpoint["addresses"]
    return names


def respond(query, names):
    labels, at = [], 12
    while query[at]:
        labels.append(query[at + 1 : at + 1 + query[at]].decode().lower())
        at += 1 + query[at]
    found = (names or {}).get(".".join(labels))
    code = SERVER_FAILURE if names is None else 0 if found else NO_SUCH_NAME
    addresses = found if found and query[at + 1 : at + 3] == TYPE_A else []
    records = b"".join(struct.pack("!HHHIH", 0xC00C, 1, 1, 5, 4) + socket.inet_aton(one) for one in addresses)
    return query[:2] + struct.pack("!HHHHH", 0x8580 | code, 1, len(addresses), 0, 0) + query[12 : at + 5] + records


def main():
    address, pki = sys.argv[1:]
    tls = ssl.create_default_context(cafile=f"{pki}/ca.crt")
    tls.load_cert_chain(f"{pki}/admin.crt", f"{pki}/admin.key")
    api = http.client.HTTPSConnection(address, 6443, context=tls, timeout=5)
    server = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    server.bind((address, 53))
    names, read_at = None, 0
    while True:
        query, client = server.recvfrom(512)
        if time.monotonic() > read_at + CACHE_SECS:
            try:
                names, read_at = read_names(api), time.monotonic()
            except (OSError, KeyError, http.client.HTTPException):
                api.close()
        server.sendto(respond(query, names), client)


main()
