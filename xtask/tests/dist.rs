//! The packages, made from the program of this build: twice the same, and usable without the source tree.

use std::path::Path;
use std::process::Command;

const SCRIPT: &str = r#"
strip -o eyrie "$(dirname "$XTASK")/eyrie"
export EYRIE_BIN=eyrie SOURCE_DATE_EPOCH=1700000000
"$XTASK" dist --out one
(umask 077; TZ=Asia/Tokyo "$XTASK" dist --out other/folder)
(cd one; sha256sum --check ../other/folder/SHA256SUMS)

mkdir root
tar -xf one/*-rootfs.tar.gz -C root
dpkg-deb --extract one/*.deb root
rm one/*-rootfs.tar.gz
tar -xf one/*.tar.gz
eyrie-*/libexec/eyrie/etcdctl version
grep -q '^ExecStart=/usr/bin/eyrie agent' root/usr/lib/systemd/system/eyrie-agent.service
zcat root/usr/share/man/man1/eyrie-backup.1.gz | grep -F -e '\-\-promote'
test -s root/usr/share/man/man1/eyrie-agent.1.gz -a -s root/usr/share/man/man1/eyrie-recover.1.gz
test -s root/usr/share/zsh/vendor-completions/_eyrie -a -s root/usr/share/fish/vendor_completions.d/eyrie.fish
completed() {
  bash -c '. root/usr/share/bash-completion/completions/eyrie; COMP_WORDS=(eyrie "$@"); COMP_CWORD=$#
    _eyrie eyrie "${COMP_WORDS[-1]}" "${COMP_WORDS[-2]}"; echo "${COMPREPLY[*]}"' bash "$@"
}
test "$(completed backup hi) $(completed ctl get --keys-o) $(completed milvus-backup mo)" = 'history --keys-only move'

ip link set lo up
mount -t proc proc root/proc
mount --rbind /dev root/dev
inside() { env -i PATH=/usr/bin:/usr/local/bin:/bin HOME=/root "$(command -v chroot)" root "$@"; }
inside eyrie up &
until curl -s --noproxy '*' 127.0.0.1:9280/api/v1/overview | grep -q 'keys are protected'; do sleep 0.2; done
inside eyrie-entrypoint etcdctl put greeting hello
inside /opt/bitnami/scripts/etcd/healthcheck.sh
inside eyrie backup take --allow-unencrypted --config /usr/share/doc/eyrie/examples/eyrie.yaml
inside eyrie backup drill --config /usr/share/doc/eyrie/examples/eyrie.yaml \
  --command 'test "$(etcdctl get greeting --print-value-only)" = hello'
"#;

#[test]
fn heavy_packages_are_reproducible_and_work_by_themselves() {
    let dir = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("dist-{}", std::process::id()));
    std::fs::create_dir_all(&dir).unwrap();
    // its mounts and processes end with its namespaces
    let mut script = Command::new("timeout");
    script.args(["--signal=KILL", "480", "unshare", "--net", "--mount", "--pid", "--kill-child"]);
    script.args((!rustix::process::geteuid().is_root()).then_some("--map-root-user")).args(["sh", "-exc", SCRIPT]);
    let output = script.env("XTASK", env!("CARGO_BIN_EXE_xtask")).current_dir(&dir).output().unwrap();
    std::fs::remove_dir_all(dir).unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&[output.stdout, output.stderr].concat()));
}
