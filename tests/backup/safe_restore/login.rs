//! A restored store is not more open than its source was, and accepts no earlier token.

use anyhow::{Context, Result, ensure};
use eyrie_test_support::assert_says;
use eyrie_tests::small_milvus::SmallMilvus;
use serde_json::{Value, json};

use super::archived_milvus;

#[test]
fn revision_before_the_next_snapshot_needs_a_login() -> Result<()> {
    let mut milvus = archived_milvus()?;
    enable_authentication(&milvus)?;
    milvus.store.etcdctl_ok(&["put", "confidential", "1", "--user", "root:secret"])?;
    let written = milvus.store.etcdctl_ok(&["put", "later", "1", "--user", "root:secret", "-w", "json"])?;
    let revision = serde_json::from_str::<Value>(&written)?["header"]["revision"].as_i64().context("a revision")? - 1;
    milvus.backup_ok("take")?;

    let text = milvus.backup_ok(&format!("restore --metadata-only --data-dir new --at {revision}"))?;
    milvus.start_store_on("new")?;
    ensure!(!milvus.store.etcdctl(&["get", "confidential"])?.status.success(), "no login is needed:\n{text}");
    ensure!(milvus.store.etcdctl_ok(&["get", "confidential", "--user", "root:secret"])?.contains("confidential"));
    assert_says!(text, "users_changed_nearby");
    Ok(())
}

#[test]
fn earlier_tokens_are_rejected() -> Result<()> {
    for is_signed in [false, true] {
        let mut milvus = archived_milvus()?;
        if is_signed {
            std::fs::write(milvus.path("jwt.key"), "k".repeat(64))?;
            let key = milvus.path("jwt.key");
            milvus
                .store
                .setup
                .flags
                .push(format!("--auth-token=jwt,sign-method=HS256,priv-key={},ttl=1h", key.display()));
            milvus.store.restart()?;
        }
        enable_authentication(&milvus)?;
        milvus.store.etcdctl_ok(&["put", "confidential", "1", "--user", "root:secret"])?;
        milvus.backup_ok("take")?;

        // the archive knows nothing of the first restore
        for data_dir in ["first", "second"] {
            let response = post(&milvus, "auth/authenticate", "", &json!({"name": "root", "password": "secret"}))?;
            let token = response["token"].as_str().with_context(|| response.to_string())?;
            let read = json!({"key": "Y29uZmlkZW50aWFs"});
            ensure!(post(&milvus, "kv/range", token, &read)?["count"] == "1");

            milvus.backup_ok(&format!("restore --metadata-only --data-dir {data_dir}"))?;
            milvus.start_store_on(data_dir)?;
            let response = post(&milvus, "kv/range", token, &read)?;
            ensure!(response["kvs"].is_null(), "the {data_dir} restore accepts an earlier token: {response}");
        }
    }
    Ok(())
}

/// Enables authentication, and gives the backup the password.
fn enable_authentication(milvus: &SmallMilvus) -> Result<()> {
    milvus.store.etcdctl_ok(&["user", "add", "root:secret"])?;
    milvus.store.etcdctl_ok(&["user", "grant-role", "root", "root"])?;
    milvus.store.etcdctl_ok(&["auth", "enable"])?;

    let password = milvus.path("password");
    std::fs::write(&password, "secret")?;
    let login = format!("source: {{ user: root, password: !file {}, ", password.display());
    let config = std::fs::read_to_string(milvus.path("eyrie.yaml"))?.replace("source: { ", &login);
    Ok(std::fs::write(milvus.path("eyrie.yaml"), config)?)
}

/// Calls the store's JSON gateway.
fn post(milvus: &SmallMilvus, path: &str, token: &str, body: &Value) -> Result<Value> {
    let url = format!("http://{}/v3/{path}", milvus.store.endpoint());
    let mut curl = milvus.store.setup.place.command("curl");
    curl.args(["-s", "-m", "30", "-H", &format!("Authorization: {token}"), "-d", &body.to_string(), &url]);
    Ok(serde_json::from_slice(&curl.output()?.stdout)?)
}
