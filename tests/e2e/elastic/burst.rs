//! `mesh burst` with scripts, ssh and Slurm.

use std::fs;

use mesh_tests::{NodeProcess, Project, binary, wait_until};

use super::{Desk, free_port, is_root_with, json_of, run, script, wait_for_port};
use crate::scheduling::leasing;

#[test]
fn a_burst_ends_at_its_budget_and_reports_workers_that_fail() {
    let desk = Desk::new();
    let (sleeps, target) = (desk.start_sleeps(60, "1"), format!("exec:{}", binary().display()));
    let failed = desk.home().run(["burst", "exec:ls", "--max", "1"]);
    assert!(failed.code == Some(69) && failed.stderr.contains("ls ended with"), "{failed:?}");
    let spent = desk
        .home()
        .run(["burst", &target, "--max", "1", "--price", "3600", "--budget", "3USD", "--json"]);
    assert!(spent.stderr.contains("the budget is spent"), "{spent:?}");
    assert_eq!(json_of(&spent.ok())["started"], 1);
    let burst = desk.burst(&[&target, "--max", "2", "--slots", "16"], &[]);
    // This machine may have run most of these commands while the other two bursts took their time.
    if sleeps.wait().is_err() {
        desk.assert_served(60, "1");
    }
    burst.interrupt();
}

#[test]
fn a_dry_run_prints_a_script_and_needs_no_node() {
    let mesh = mesh_tests::MeshHome::new();
    for target in ["podman", "docker", "slurm", "k8s", "lambda:https://a/", "ssh:a,b", "exec:a b"] {
        let printed = mesh.ok(["burst", target, "--max", "3", "--dry-run"]);
        assert!(printed.contains("TICKET"), "{printed}");
        run(std::process::Command::new("sh").args(["-nc", &printed])).ok();
    }
}

#[test]
fn a_burst_starts_a_worker_by_ssh() {
    if !is_root_with(&["sshd", "ssh"]) {
        return;
    }
    let (desk, directory) = (Desk::new(), tempfile::tempdir().unwrap());
    let at = directory.path().display();
    run(&mut script(
        desk.home(),
        directory.path(),
        "mkdir -p /run/sshd; ssh-keygen -q -t ed25519 -N '' -f key",
    ))
    .ok();
    let configuration = format!(
        "IdentityFile {at}/key\nUserKnownHostsFile {at}/known\nStrictHostKeyChecking no\n\
         ProxyCommand /usr/sbin/sshd -i -f /dev/null -h {at}/key -o AuthorizedKeysFile={at}/key.pub -o StrictModes=no\n"
    );
    fs::write(directory.path().join("config"), configuration).unwrap();
    let (program, file) = (format!("--program={}", binary().display()), format!("{at}/config"));
    let burst =
        desk.burst(&["ssh:spare", "--max", "1", "--slots", "2", &program, "--", "-F", &file], &[]);
    desk.assert_served(4, "0");
    burst.interrupt();
}

/// Returns the configuration of a cluster of this machine alone, with its state in a directory.
fn slurm_configuration(at: &str, ports: [u16; 2]) -> String {
    let host = fs::read_to_string("/proc/sys/kernel/hostname").unwrap();
    let (host, [controller, node]) = (host.trim().split('.').next().unwrap(), ports);
    format!(
        "ClusterName=test\nSlurmctldHost={host}(127.0.0.1)\nSlurmctldPort={controller}\nSlurmdPort={node}\n\
         AuthInfo=socket={at}/munge\nStateSaveLocation={at}/state\nSlurmdSpoolDir={at}/spool\n\
         SlurmctldPidFile={at}/controller.pid\nSlurmdPidFile={at}/node.pid\n\
         ProctrackType=proctrack/linuxproc\nSelectType=select/cons_tres\nSelectTypeParameters=CR_CPU\n\
         SlurmdParameters=config_overrides\nSchedulerParameters=batch_sched_delay=0\nReturnToService=2\n\
         NodeName=one NodeAddr=127.0.0.1 CPUs=4 RealMemory=6000\nPartitionName=short Nodes=one Default=YES MaxTime=60\n"
    )
}

#[test]
fn a_burst_submits_an_array_to_slurm_and_scancel_drains() {
    if !is_root_with(&["slurmd", "slurmctld", "sbatch", "munged"]) {
        return;
    }
    let (desk, directory, ports) =
        (Desk::new(), tempfile::tempdir().unwrap(), [free_port(), free_port()]);
    let at = directory.path().to_str().unwrap();
    let environment = [("SLURM_CONF", &*format!("{at}/slurm.conf")), ("TMPDIR", at)];
    fs::write(environment[0].1, slurm_configuration(at, ports)).unwrap();
    let shell =
        |text: &str| run(script(desk.home(), directory.path(), text).envs(environment)).ok();
    let daemon = |text: &str| {
        NodeProcess::start(
            script(desk.home(), directory.path(), &format!("exec {text}")).envs(environment),
        )
    };
    shell("mungekey --keyfile key; mkdir state spool");
    let mut munge = daemon(
        "munged -Ff --key-file $PWD/key --socket $PWD/munge --pid-file $PWD/pid --seed-file $PWD/seed",
    );
    munge.wait_for_line("work thread");
    let _controller = daemon("slurmctld -D");
    wait_for_port(ports[0]);
    let _node = daemon("slurmd -D -N one");

    for (options, reason) in [
        (&["--program=/absent"][..], "/absent: not found (mesh exited with 127)"),
        (&["--max-lifetime=2h"], "a worker failed: its task is pending: PartitionTimeLimit"),
        (&["--memory=1T"], "Memory specification can not be satisfied"),
        (&["--slots=4", "--", "--hold", "-J", "mine", "-Q"], "waits: its task is pending: JobHeld"),
    ] {
        let _demand = desk.demand();
        let words = [&["slurm", "--max=1", "--start-time=1s"], options].concat();
        let mut burst = desk.burst(&words, &environment);
        burst.wait_for_line(reason);
        burst.ask_to_end();
        burst.wait();
        wait_until("an empty queue", || shell("squeue --noheader").is_empty());
    }

    let (project, line) = (Project::units(40), "make ROUND=1");
    let expected = leasing::plain(&project, line);
    let burst = desk.burst(
        &["slurm", "--max", "2", "--idle-exit", "60s", "--", "--partition=short"],
        &environment,
    );
    let (said, _) =
        leasing::end(&project, leasing::start(&project, desk.home(), &["--slots", "0"], line));
    project.snapshot().differences(&expected, &[]).assert_none(&said.stderr);
    assert!(shell("squeue --noheader --array --format %K").lines().any(|index| index == "0"));
    wait_until("both workers", || desk.members().len() == 2);
    shell("scancel --partition=short");
    wait_until("an empty queue", || shell("squeue --noheader").is_empty());
    assert!(desk.members().is_empty(), "the script has let them say farewell");
    burst.interrupt();

    let template = concat!(env!("CARGO_MANIFEST_DIR"), "/../cli/package/mesh.sbatch");
    let submit = || {
        shell(&format!(
            "MESH_TICKET={} sbatch --parsable --array=1 --cpus-per-task=1 '{template}'",
            desk.ticket()
        ))
    };
    wait_until("the farewells", || desk.members().is_empty());
    let first = submit();
    wait_until("the first worker", || !desk.members().is_empty());
    let sleeps = desk.start_sleeps(2, "2");
    let log = || fs::read_to_string(format!("{at}/slurm-{first}_1.out")).unwrap_or_default();
    wait_until("a thunk", || log().contains("running for desk"));
    shell(&format!("scancel {first}"));
    let second = submit();
    sleeps.assert_complete();
    shell(&format!("scancel {second}"));
    wait_until("an empty queue", || shell("squeue --noheader").is_empty());
    assert!(desk.members().is_empty(), "both have said farewell");
    assert!(log().contains("mesh: stopping"), "{}", log());
}
