//! The agent's unit, as systemd reads it.

#[test]
fn heavy_systemd_accepts_the_unit() {
    let folder = tempfile::tempdir().unwrap();
    let unit = folder.path().join("eyrie-agent.service");
    // the program is not installed here
    std::fs::write(
        &unit,
        include_str!("../../../../../deploy/backup/eyrie-agent.service").replace("/usr/bin/eyrie", "/bin/true"),
    )
    .unwrap();
    let out = std::process::Command::new("systemd-analyze").arg("verify").arg(&unit).output();
    let out = out.expect("systemd-analyze is needed (Debian: apt-get install systemd)");
    let said = String::from_utf8_lossy(&out.stderr).into_owned();
    assert!(out.status.success() && !said.contains("eyrie-agent"), "{said}");
}
