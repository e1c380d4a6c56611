//! The console's actions and its history of figures, without a Milvus.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use eyrie_test_support::{assert_says, phrase};
use eyrie_tests::binaries::source_dir;
use eyrie_tests::files::files;
use eyrie_tests::place::wait_until;
use eyrie_tests::{peers, recorded_milvus};
use serde_json::Value;

use super::console::URL;
use super::world::{PATIENCE, Running, World, has_all, output};

/// A flushed segment of the recorded Milvus.
const LIVE_SEGMENT: &str = "/470639380016336273/";

/// An agent that has archived the keys and objects of a recorded Milvus.
struct Served {
    agent: Running,
    token: String,
    world: World,
}

impl Served {
    fn start(settings: &str) -> Result<Self> {
        let world = World::new(&format!("milvus: {{bucket: {{dir}}/objects}}\n{settings}"))?;
        recorded_milvus::write(&world.store, &world.path("objects"))?;
        let agent = world.start("eyrie agent --config eyrie.yaml")?;
        world.shows("overview", &phrase!("every_moment_is_restorable"))?;
        let token = std::fs::read_to_string(world.path("state/eyrie/console-token"))?.trim().to_owned();
        Ok(Self { agent, token, world })
    }

    fn restart(&mut self) -> Result<()> {
        self.agent.stop()?;
        self.agent = self.world.start("eyrie agent --config eyrie.yaml")?;
        self.world.shows("overview", "now_ms").map(drop)
    }

    /// Status and body of an administrator's request.
    fn post(&self, route: &str) -> Result<(u16, Value)> {
        self.world.request(URL, route, &["-XPOST", "--oauth2-bearer", &self.token])
    }

    /// The ID of a new plan.
    fn plan(&self, action: &str) -> Result<String> {
        let (_, offer) = self.post(&format!("plans?action={action}"))?;
        offer["id"].as_str().map(str::to_owned).with_context(|| offer.to_string())
    }

    /// Starts a plan, and returns its run when that has ended.
    fn run(&self, plan: &str) -> Result<Value> {
        let (status, started) = self.post(&format!("actions/run?plan={plan}"))?;
        ensure!(status == 200, "{started}");
        let mut run = Value::Null;
        wait_until(PATIENCE, || {
            std::thread::sleep(Duration::from_millis(200));
            run = self.world.request(URL, "actions", &[]).unwrap_or_default().1["runs"][0].take();
            run["ended_ms"].is_u64()
        });
        Ok(run)
    }

    /// Deletes a file of a live segment from Milvus's bucket. Returns its path and its content.
    fn lose_file(&self) -> Result<(PathBuf, Vec<u8>)> {
        let bucket = self.world.path("objects");
        let is_needed = |name: &String| name.contains("insert_log") && name.contains(LIVE_SEGMENT);
        let (name, content) = files(&bucket)?.into_iter().find(|(name, _)| is_needed(name)).context("a file")?;
        std::fs::remove_file(bucket.join(&name))?;
        Ok((bucket.join(name), content))
    }
}

/// Runs these steps of `actions.js` in a browser.
pub(super) fn browse(world: &World, steps: &[&str]) -> Result<()> {
    let token = std::fs::read_to_string(world.path("state/eyrie/console-token"))?;
    let mut browser = world.place.command("node");
    browser.arg(source_dir().join("browser/actions.js")).args([URL, token.trim()]).args(steps);
    output(browser.env("NODE_PATH", peers::browser_tools()?.join("node_modules")), 0).map(drop)
}

#[test]
fn heavy_buttons_in_a_browser_run_their_actions() -> Result<()> {
    let served = Served::start("")?;
    let (lost, content) = served.lose_file()?;
    browse(&served.world, &["heal", "drill", "charts"])?;
    assert_eq!(std::fs::read(lost)?, content);
    assert_eq!(served.world.shows("overview", "rto_ms")?["drill"]["ok"], true);
    Ok(())
}

#[test]
fn only_an_admin_on_this_site_starts_one_action_at_a_time() -> Result<()> {
    let mut served = Served::start("agent: {drill-command: sleep 100}")?;
    let first = format!("actions/run?plan={}", served.plan("drill")?);
    let second = format!("actions/run?plan={}", served.plan("drill")?);
    let admin = format!("-HAuthorization: Bearer {}", served.token);
    for route in ["plans?action=drill", &first, &first.replace("/run", "/cancel")] {
        for (arguments, status) in [
            (&["-XPOST"][..], 403),
            (&[&admin], 405),
            (&["-XPOST", &admin, "-HOrigin: http://127.0.0.1:8080"], 403),
            (&["-XPOST", &admin, "-HSec-Fetch-Site: cross-site"], 403),
        ] {
            assert_eq!(served.world.request(URL, route, arguments)?.0, status, "{route} {arguments:?}");
        }
    }
    for (route, status) in [("plans", 400), ("plans?action=other", 400), ("actions/run", 409), ("actions/other", 404)] {
        assert_eq!(served.post(route)?.0, status, "{route}");
    }
    served.world.shows("actions", "\"runs\":[]")?;

    assert_eq!(served.post(&first)?.0, 200);
    served.world.shows("actions", &phrase!("action_runs_command"))?;
    for route in [&second, "jobs/drill/run"] {
        assert_says!(served.post(route)?.1, "another_action_runs");
    }
    assert_eq!(served.post(&first.replace("/run", "/cancel"))?.0, 200);
    served.world.shows("actions", "\"state\":\"cancelled\"")?;
    assert_says!(served.post(&first)?.1, "plan_was_used");

    assert_eq!(served.post(&second)?.0, 200);
    let state = served.world.path("state/eyrie/console");
    let is_saved = |bytes: &Vec<u8>| String::from_utf8_lossy(bytes).contains("\"running\"");
    ensure!(wait_until(PATIENCE, || files(&state).is_ok_and(|saved| saved.values().any(is_saved))));
    served.restart()?;
    assert_eq!(served.world.shows("actions", "runs")?["runs"][0]["state"], "interrupted");
    Ok(())
}

#[test]
fn drill_tests_the_planned_revision_or_is_refused() -> Result<()> {
    let served = Served::start("agent: {drill-command: 'echo $EYRIE_REVISION > {dir}/drilled'}")?;
    let planned = served.world.shows("overview", "now_ms")?["recoverable_revision"].as_i64().context("a revision")?;
    let plans = [served.plan("drill")?, served.plan("drill")?, served.plan("drill")?];
    served.world.store.etcdctl_ok(&["put", "later", "1"])?;
    served.world.shows("overview", &format!("\"recoverable_revision\":{}", planned + 1))?;
    assert_eq!(served.run(&plans[0])?["state"], "succeeded");
    assert_eq!(std::fs::read_to_string(served.world.path("drilled"))?.trim(), planned.to_string());

    // the agent would copy them again
    std::fs::remove_dir_all(served.world.path("objects"))?;
    let objects = served.world.path("archive/objects");
    files(&objects)?.keys().try_for_each(|name| std::fs::remove_file(objects.join(name)))?;
    assert_eq!(served.run(&plans[1])?["state"], "failed");
    served.world.shows("overview", "drill_failed")?;
    // the archive now has the damage on record, which the plan did not show
    assert_eq!(served.run(&plans[2])?["state"], "refused");
    Ok(())
}

#[test]
fn heal_is_refused_if_the_damage_is_not_the_one_that_was_shown() -> Result<()> {
    let served = Served::start("")?;
    assert_eq!(served.post("plans?action=heal")?.1["id"], Value::Null, "there is nothing to start");
    has_all(&served.post("plans?action=take-back&name=birds")?.1.to_string(), &["milvus.address"])?;

    let (first, _) = served.lose_file()?;
    let plan = served.plan("heal")?;
    let (second, _) = served.lose_file()?;
    assert_eq!(served.run(&plan)?["state"], "refused");
    assert!(!first.exists() && !second.exists());

    assert_eq!(served.run(&served.plan("heal")?)?["state"], "succeeded");
    assert!(first.exists() && second.exists());
    Ok(())
}

#[test]
fn history_of_figures_survives_a_restart() -> Result<()> {
    let mut served = Served::start("")?;
    let folder = served.world.path("state/eyrie/console");
    let read_saved = || -> Option<(String, Value)> {
        let (name, bytes) = files(&folder).ok()?.into_iter().find(|(name, _)| name.ends_with("trends.json"))?;
        let saved: Value = serde_json::from_slice(&bytes).ok()?;
        saved["periods"]["year"][0]["stored_bytes"].is_u64().then_some((name, saved))
    };
    wait_until(PATIENCE, || read_saved().is_some());
    served.agent.stop()?;

    // as if it was a week ago, so that the new agent cannot measure the same again
    let (name, mut saved) = read_saved().context("a saved history")?;
    let interval = &mut saved["periods"]["year"][0];
    interval["from_ms"] = (interval["from_ms"].as_i64().context("a time")? - 7 * 86_400_000).into();
    let expected = interval.clone();
    std::fs::write(folder.join(name), saved.to_string())?;

    served.agent = served.world.start("eyrie agent --config eyrie.yaml")?;
    assert_eq!(served.world.shows("trends?period=year", "intervals")?["intervals"][0], expected);
    assert_eq!(served.world.request(URL, "trends?period=week", &[])?.0, 400);
    Ok(())
}
