//! The user's `kubectl`, bound to one namespace.

use serde_json::Value;

use super::Objects;
use crate::json::{items, text};
use crate::limits::REQUEST_TIMEOUT_FLAG;
use crate::{Result, Tool};

/// Calls `kubectl` in one namespace.
#[derive(Debug, Clone)]
pub struct Kubectl {
    /// `kubectl` with the flags for context and namespace.
    pub(crate) tool: Tool,
    namespace: String,
    context: Option<String>,
}

impl Kubectl {
    /// Uses this context of the user's configuration, or else the current one.
    pub fn new(namespace: &str, context: Option<&str>) -> Self {
        let flag = context.map(|context| format!("--context={context}"));
        let tool = Tool::new("kubectl").with(flag).with([format!("--namespace={namespace}")]);
        Self { tool, namespace: namespace.to_owned(), context: context.map(str::to_owned) }
    }

    /// Another namespace of the same cluster.
    pub(super) fn in_namespace(&self, namespace: &str) -> Self {
        Self::new(namespace, self.context.as_deref())
    }

    /// Runs a command that makes one request, within the time limit of requests.
    pub(crate) fn request(&self, args: &[&str]) -> Result<String> {
        self.tool.run(&[args, &[REQUEST_TIMEOUT_FLAG]].concat())
    }

    /// The names of the PVCs that a new pod can use.
    pub(super) fn list_usable_claims(&self) -> Result<Vec<String>> {
        let claims = self.list("persistentvolumeclaims", "")?;
        let usable = claims.iter().filter(|claim| claim["metadata"]["deletionTimestamp"].is_null());
        Ok(usable.map(|claim| text(&claim["metadata"]["name"]).to_owned()).collect())
    }

    /// Creates or updates an object.
    ///
    /// # Errors
    /// `kubectl` has failed.
    pub(crate) fn apply(&self, object: &Value) -> Result<()> {
        let args = ["apply", "--filename=-", REQUEST_TIMEOUT_FLAG];
        self.tool.run_with_input(&args, object.to_string().as_bytes()).map(drop)
    }

    /// Sends an object with `create` or `replace`, and returns it as it was stored.
    pub(crate) fn submit(&self, verb: &str, object: &Value) -> Result<Value> {
        let args = [verb, "--filename=-", "--output=json", REQUEST_TIMEOUT_FLAG];
        self.tool.parse_json(&args, &self.tool.run_with_input(&args, object.to_string().as_bytes())?)
    }
}

impl Objects for Kubectl {
    fn namespace(&self) -> &str {
        &self.namespace
    }

    fn get(&self, kind: &str, name: &str) -> Result<Option<Value>> {
        let args = ["get", "--ignore-not-found", "--output=json", REQUEST_TIMEOUT_FLAG, "--", kind, name];
        let printed = self.tool.run(&args)?;
        if printed.trim().is_empty() { Ok(None) } else { self.tool.parse_json(&args, &printed).map(Some) }
    }

    fn list(&self, kinds: &str, selector: &str) -> Result<Vec<Value>> {
        let selector = format!("--selector={selector}");
        let list = self.tool.json(&["get", kinds, &selector, "--output=json", REQUEST_TIMEOUT_FLAG])?;
        Ok(items(&list["items"]).to_vec())
    }
}
