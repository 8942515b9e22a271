//! Runs `helm` and `promtool`, and reads the repository's files.

use std::{
    env, fs,
    io::Write as _,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    thread,
};

use serde_json::{Value, json};

pub(crate) const OPERATOR: &str = "chat-operator";
pub(crate) const CLUSTER: &str = "chat-cluster";
/// The release name and the namespace of every render.
pub(crate) const RELEASE: &str = "blue";
pub(crate) const NAMESPACE: &str = "team";

pub(crate) fn path(relative: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("..")
        .join(relative)
}

pub(crate) fn read(relative: &str) -> String {
    fs::read_to_string(path(relative)).unwrap_or_else(|error| panic!("{relative}: {error}"))
}

pub(crate) fn yaml(text: &str) -> Value {
    serde_yaml::from_str(text).unwrap_or_else(|error| panic!("{error} in:\n{text}"))
}

pub(crate) fn crd() -> Value {
    yaml(&read("crds/chatclusters.chat.dev.yaml"))
}

/// The elements of an array, or none if the value is absent.
pub(crate) fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

pub(crate) fn text(value: &Value) -> &str {
    value
        .as_str()
        .unwrap_or_else(|| panic!("{value} is not a string"))
}

/// Values that turn on every optional object of either chart.
pub(crate) fn with_monitoring() -> Value {
    let on = json!({"enabled": true});
    json!({"monitoring": {"podMonitor": on, "rules": on, "dashboard": on}})
}

/// An external program that is known to start.
pub(crate) struct Tool(PathBuf);

impl Tool {
    /// Finds the program, or reports the running test as skipped.
    pub(crate) fn find(name: &str) -> Option<Self> {
        let variable = name.to_uppercase();
        let configured = env::var_os(&variable);
        let program = PathBuf::from(configured.clone().unwrap_or_else(|| name.into()));
        let Err(error) = Command::new(&program).arg("--help").output() else {
            return Some(Self(program));
        };
        assert!(configured.is_none(), "{variable}={program:?}: {error}");
        let thread = thread::current();
        let test = thread.name().unwrap_or("charts");
        println!("SKIPPED: {test}: {name} is not in PATH; install it or set {variable}");
        None
    }

    /// Returns standard output, or everything that the program printed if it failed.
    pub(crate) fn run(&self, arguments: &[&str], input: &str) -> Result<String, String> {
        let mut child = Command::new(&self.0)
            .args(arguments)
            .current_dir(path("charts"))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .expect("the program starts");
        let mut stdin = child.stdin.take().expect("standard input is piped");
        let written = stdin.write_all(input.as_bytes());
        drop(stdin);
        let output = child.wait_with_output().expect("the program exits");
        let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
        if !output.status.success() {
            return Err(stdout + &String::from_utf8_lossy(&output.stderr));
        }
        written.expect("the program reads its input");
        Ok(stdout)
    }
}

pub(crate) struct Helm(pub(crate) Tool);

impl Helm {
    pub(crate) fn find() -> Option<Self> {
        Tool::find("helm").map(Self)
    }

    pub(crate) fn template(
        &self,
        chart: &str,
        values: &Value,
        flags: &[&str],
    ) -> Result<String, String> {
        let mut arguments = vec!["template", RELEASE, chart, "--namespace", NAMESPACE];
        arguments.extend(["--kube-version", "1.33.0", "--values", "-"]);
        arguments.extend(flags);
        self.0.run(&arguments, &values.to_string())
    }

    pub(crate) fn render(&self, chart: &str, values: &Value) -> Objects {
        let output = self.template(chart, values, &[]);
        Objects::parse(&output.unwrap_or_else(|error| panic!("{error}")))
    }

    /// The error for values that the chart must refuse.
    pub(crate) fn refusal(&self, chart: &str, values: &Value) -> String {
        let error = self.template(chart, values, &[]).err();
        error.unwrap_or_else(|| panic!("{chart} accepted {values}"))
    }
}

/// The Kubernetes objects of one render.
pub(crate) struct Objects(pub(crate) Vec<Value>);

impl Objects {
    pub(crate) fn parse(output: &str) -> Self {
        let documents = output.split("\n---\n").map(yaml);
        Self(documents.filter(|object| !object.is_null()).collect())
    }

    pub(crate) fn all(&self, kind: &str) -> Vec<&Value> {
        let objects = self.0.iter();
        objects.filter(|object| object["kind"] == kind).collect()
    }

    pub(crate) fn one(&self, kind: &str) -> &Value {
        match self.all(kind)[..] {
            [object] => object,
            ref found => panic!("expected one {kind}, found {}", found.len()),
        }
    }
}

/// The containers of a pod spec, in the order in which they run.
pub(crate) fn containers(pod: &Value) -> impl Iterator<Item = &Value> {
    let init = items(&pod["initContainers"]).iter();
    init.chain(items(&pod["containers"]))
}

/// The literal value of a container's environment variable.
pub(crate) fn variable<'a>(container: &'a Value, name: &str) -> Option<&'a str> {
    let mut variables = items(&container["env"]).iter();
    variables.find(|variable| variable["name"] == name)?["value"].as_str()
}
