"""Writes the cluster's images as one archive for `ctr images import`, or with --runtime-spec the base of every container.

The images are small: this machine's shell and core utilities, and links into /programs, which every container mounts read-only.
`base` is what deploy/store/Dockerfile is built on; `eyrie:other` has the same paths, with a program that can be exchanged.
"""

import hashlib
import io
import json
import os
import re
import subprocess
import sys
import tarfile
from pathlib import Path

DEPLOY = Path(__file__).resolve().parents[2] / "deploy/store"
PATH = "PATH=/usr/local/bin:/usr/bin:/bin:/milvus/bin"
BITNAMI = "opt/bitnami/scripts/etcd"


def output(*command):
    return subprocess.run(command, capture_output=True, text=True).stdout


def layer(entries):
    """A tar file. An entry is bytes (a program), a string (a link's target) or a number (a folder's mode)."""
    data = io.BytesIO()
    with tarfile.open(fileobj=data, mode="w") as tar:
        for name, entry in entries.items():
            info = tarfile.TarInfo(name.lstrip("/"))
            info.mode = 0o755
            if isinstance(entry, bytes):
                info.size = len(entry)
            elif isinstance(entry, str):
                info.type, info.linkname = tarfile.SYMTYPE, entry
            else:
                info.type, info.mode = tarfile.DIRTYPE, entry
            tar.addfile(info, io.BytesIO(entry) if isinstance(entry, bytes) else None)
    return data.getvalue()


def base(*packages):
    files = output("dpkg", "-L", "coreutils", "dash", "bash", "tar", "grep", "sed", "findutils", *packages).split()
    programs = [name for name in files if re.fullmatch("(/usr)?/bin/[^/]+", name) and os.path.isfile(name)]
    libraries = set(re.findall(r"(/\S+) \(0x", output("ldd", *programs)))
    folder = os.path.dirname(next(name for name in libraries if name.endswith("/libc.so.6")))
    libraries |= {f"{folder}/{name}" for name in ["libm.so.6", "libdl.so.2", "libpthread.so.0", "librt.so.1", "libgcc_s.so.1"]}
    entries = {"tmp": 0o1777, "root": 0o700, "usr/bin": 0o755, "usr/local/bin": 0o755, "bin": "usr/bin", "etc/passwd": b"root:x:0:0::/root:/bin/sh\n"}
    entries |= {"usr/bin/" + os.path.basename(name): Path(name).read_bytes() for name in programs}
    return layer(entries | {name: Path(name).read_bytes() for name in sorted(libraries)})


def other_eyrie():
    entries = {f"usr/local/bin/{name}": "/programs/eyrie/other" for name in ["eyrie", "etcd", "etcdctl", "etcdutl", "milvus-backup"]}
    entries["usr/local/bin/eyrie-entrypoint"] = (DEPLOY / "entrypoint.sh").read_bytes()
    entries |= {f"{BITNAMI}/{name}": (DEPLOY / name).read_bytes() for name in ["healthcheck.sh", "prestop.sh"]}
    config = {"Entrypoint": ["eyrie-entrypoint"], "Cmd": ["etcd"], "Env": [PATH, "EYRIE_DEFAULT_DATA_DIR=/etcd-data"]}
    return entries | {"etcd-data": 0o700}, config


def images():
    etcd = {f"usr/local/bin/{name}": f"/programs/etcd/{name}" for name in ["etcd", "etcdctl", "etcdutl"]}
    etcd[f"{BITNAMI}/healthcheck.sh"] = b"#!/bin/sh\nexec etcdctl endpoint health\n"
    milvus = {"milvus/bin/milvus": "/programs/milvus/milvus", "milvus/configs/glog.conf": b"--logtostdout=true\n"}
    # There is no cloud's metadata service for Milvus's S3 client to ask.
    variables = [PATH, "LD_LIBRARY_PATH=/programs/milvus", "MILVUSCONF=/milvus/configs", "AWS_EC2_METADATA_DISABLED=true"]
    minio = {"usr/bin/minio": "/programs/minio/" + os.path.basename(os.environ["PODS_MINIO"])}
    # As in Bitnami's image, only the start script knows the data directory.
    script = {f"{BITNAMI}/run.sh": b"#!/bin/sh\nexec etcd --data-dir /bitnami/etcd/data\n"}
    return {
        "localhost/base:latest": ({"etc": 0o755}, {}),
        "eyrie:other": other_eyrie(),
        "bitnami/etcd:3.5": (etcd | script, {"Cmd": [f"/{BITNAMI}/run.sh"]}),
        "pause:1": ({"pause": Path(os.environ["PODS_PEERS"], "pods/root/usr/bin/catatonit").read_bytes()}, {"Entrypoint": ["/pause", "-P"]}),
        "milvusdb/etcd:3.5.1": (etcd, {"Cmd": ["etcd"]}),
        "milvusdb/milvus:v2.3.5": (milvus, {"Env": variables, "WorkingDir": "/milvus"}),
        "minio/minio:test": (minio, {"Entrypoint": ["minio"]}),
    }


def write_images(all_images, common):
    files, manifest = {}, []

    def add(data):
        digest = hashlib.sha256(data).hexdigest()
        files[digest] = data
        return digest

    shared = add(common)
    machine = output("dpkg", "--print-architecture").strip()
    for name, (entries, config) in all_images.items():
        layers = [shared, add(layer(entries))]
        root = {"type": "layers", "diff_ids": [f"sha256:{digest}" for digest in layers]}
        image = {"architecture": machine, "os": "linux", "config": {"Env": [PATH]} | config, "rootfs": root}
        manifest.append({"Config": add(json.dumps(image).encode()), "RepoTags": [name], "Layers": layers})
    sys.stdout.buffer.write(layer(files | {"manifest.json": json.dumps(manifest).encode()}))


def write_runtime_spec():
    """What containerd would use, and /programs. The limit of open files is inherited."""
    capabilities = "CHOWN DAC_OVERRIDE FSETID FOWNER MKNOD NET_RAW SETGID SETUID SETFCAP SETPCAP NET_BIND_SERVICE SYS_CHROOT KILL"
    capabilities = [f"CAP_{name}" for name in capabilities.split()]
    safe = ["nosuid", "noexec", "nodev"]
    mounts = [
        ("/proc", "proc", "proc", safe),
        ("/dev", "tmpfs", "tmpfs", ["nosuid", "mode=755", "size=65536k"]),
        ("/dev/pts", "devpts", "devpts", ["nosuid", "noexec", "newinstance", "ptmxmode=0666", "mode=0620"]),
        ("/dev/shm", "tmpfs", "shm", safe + ["mode=1777"]),
        ("/sys", "sysfs", "sysfs", safe + ["ro"]),
        ("/programs", "bind", "/run/programs", ["rbind", "ro"]),
    ]
    spec = {
        "ociVersion": "1.0.2",
        "root": {"path": "rootfs"},
        "process": {"cwd": "/", "capabilities": dict.fromkeys(["bounding", "effective", "permitted"], capabilities)},
        "mounts": [dict(zip(["destination", "type", "source", "options"], mount)) for mount in mounts],
        "linux": {
            "namespaces": [{"type": kind} for kind in ["pid", "ipc", "uts", "mount", "network"]],
            "readonlyPaths": ["/proc/bus", "/proc/fs", "/proc/irq", "/proc/sys", "/proc/sysrq-trigger"],
            "resources": {},
        },
    }
    json.dump(spec, sys.stdout)


if __name__ == "__main__":
    if sys.argv[1:] == ["--runtime-spec"]:
        write_runtime_spec()
    else:
        write_images(images(), base())
