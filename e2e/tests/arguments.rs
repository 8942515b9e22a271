//! Checks the arguments of the scenario runner, without a cluster.

use std::process::Command;

fn run(arguments: &[&str]) -> (bool, String) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_chat-e2e"));
    let output = command.arg("run").args(arguments).output();
    let output = output.expect("the program starts");
    let text = [output.stdout, output.stderr].concat();
    (
        output.status.success(),
        String::from_utf8_lossy(&text).into(),
    )
}

#[test]
fn scenarios_run_in_their_own_order_so_that_the_quick_start_meets_an_empty_cluster() {
    let (succeeded, text) = run(&["--list", "replay", "quick-start"]);
    let names = text.lines().filter_map(|line| line.split(' ').next());
    assert!(succeeded && names.eq(["quick-start", "replay"]), "{text}");
}

#[test]
fn a_misspelt_scenario_is_refused_with_the_list_of_names() {
    let (succeeded, text) = run(&["--list", "quickstart"]);
    assert!(!succeeded, "{text}");
    assert!(
        text.contains("`quickstart`; choose from: quick-start, "),
        "{text}"
    );
}

#[test]
fn a_missing_kubeconfig_is_refused_instead_of_falling_back_to_another_cluster() {
    let (succeeded, text) = run(&["--kubeconfig", "absent.yaml"]);
    assert!(!succeeded, "{text}");
    assert!(
        text.contains("cannot read the kubeconfig absent.yaml"),
        "{text}"
    );
}
