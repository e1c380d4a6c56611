# Functions of `node` and `compose-host`, which run in namespaces that `cluster` has made.
set -Eeuo pipefail
state=$PODS_STATE peers=$PODS_PEERS
step="start"
trap 'echo "stopped: this step failed or was refused by the machine: $step" >&2' ERR

[ "$PPID" = 1 ] && [ "$(cat /proc/1/comm)" = catatonit ] || { echo "start this with \`cluster\`" >&2; exit 1; }

# Always with `bind`: without it, a remount would change the file system for the whole machine.
make_read_only() { mount -o remount,bind,ro "$1"; }

# Takes the address of the name server.
isolate_files() {
  step="private mounts"
  mount -t overlay overlay -o "ro,lowerdir=$peers/pods/root/usr:/usr" /usr
  mkdir -p "$state"/{etc,etc-work,var-lib,var-log,sysctl,logs,volumes}
  mount -t overlay overlay -o "lowerdir=$peers/pods/root/etc:/etc,upperdir=$state/etc,workdir=$state/etc-work" /etc
  # The name of a registry, for an image that is missing, must not be sent to the machine's name server.
  rm -f /etc/resolv.conf && echo "nameserver $1" >/etc/resolv.conf
  mount --bind "$state/var-lib" /var/lib
  mount --bind "$state/var-log" /var/log
  mount -t tmpfs tmpfs /run
  hostname node
}

protect_machine() {
  step="read-only /sys, cgroups and /proc/sys"
  for point in $(awk '$2 == "/sys" || $2 ~ "^/sys/" { print $2 }' /proc/mounts); do make_read_only "$point"; done
  for folder in kernel vm fs; do
    mount --bind /proc/sys/$folder /proc/sys/$folder
    make_read_only /proc/sys/$folder
  done
  # The kubelet writes these three.
  for setting in kernel/panic kernel/panic_on_oops vm/overcommit_memory; do
    cat /proc/sys/$setting >"$state/sysctl/${setting##*/}"
    mount --bind "$state/sysctl/${setting##*/}" /proc/sys/$setting
  done
  awk '$2 ~ "^/sys(/|$)" || $2 ~ "^/proc/sys/(kernel|vm|fs)$" { if ($4 !~ /^ro/) { print $2 " is writable"; exit 1 } }' /proc/mounts
}

# Every container sees /run/programs as /programs, where the links in the images lead.
share_programs() {
  step="the folder of programs"
  for pair in "milvus:$peers/milvus/dist/bin" "etcd:$peers/etcd" "minio:$(dirname "$PODS_MINIO")" "eyrie:$state/programs" ${PODS_PROGRAMS-}; do
    mkdir -p "/run/programs/${pair%%:*}"
    mount --bind "${pair#*:}" "/run/programs/${pair%%:*}"
    make_read_only "/run/programs/${pair%%:*}"
  done
  # Shared within this namespace alone, whose mounts were made private.
  mount --make-rshared /
}

# Writes eyrie.tar by the last stage of the Dockerfile. No registry can be reached, so the program under test
# stands for the stage `build`, and this machine's utilities for `base`.
build_image() {
  step="Eyrie's image (logs: $state/logs)"
  mkdir -p "$state/built/src/target/shipped"
  ln "$state/programs/latest" "$state/built/src/target/shipped/eyrie"
  local podman=(podman --root "$state/built/storage" --runroot /run/builder --tmpdir /run/builder-state
    --storage-driver vfs --cgroup-manager cgroupfs --events-backend none)
  {
    "${podman[@]}" load --quiet --input "$state/images.tar"
    "${podman[@]}" build --isolation chroot --network host --pull-never --format docker --layers=false \
      --build-context build="$state/built" --build-context base=container-image://localhost/base:latest \
      --file "$here/../../deploy/store/Dockerfile" --tag docker.io/library/eyrie:latest "$here/../.."
    "${podman[@]}" save --quiet --output "$state/eyrie.tar" docker.io/library/eyrie:latest
  } >"$state/logs/build.log" 2>&1
  rm -r "$state/built"
  images=("$state/images.tar" "$state/eyrie.tar" ${PODS_IMAGES-})
}

start() { local name=$1; shift; "$@" >"$state/logs/$name.log" 2>&1 & }

wait_for() {
  step="$1 (logs: $state/logs)"; shift
  for _ in $(seq 150); do
    if "$@" >/dev/null 2>&1; then return; fi
    sleep 2
  done
  "$@"
}
