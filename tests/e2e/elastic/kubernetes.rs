//! `mesh burst k8s` and the Deployment on a real control plane. It has no nodes, so the test plays the kubelet.

use std::process::Command;

use mesh_tests::{MeshHome, Network, NodeProcess, binary, skip, wait_until};
use serde_json::{Value, json};

use super::platforms::input_of;
use super::{Desk, json_of, run};

const PROGRAMS: [&str; 4] = ["etcd", "kube-apiserver", "kube-controller-manager", "kubectl"];

const CONFIGURE: &str = "
openssl genrsa -out key 2048
echo secret,test,1,system:masters > users
kubectl config set-cluster test --server=https://127.0.0.1:6443 --insecure-skip-tls-verify
kubectl config set-credentials test --token=secret
kubectl config set-context test --cluster=test --user=test
kubectl config use-context test";

const API_SERVER: &str = "kube-apiserver --etcd-servers=http://127.0.0.1:2379 --cert-dir=. \
    --bind-address=127.0.0.1 --advertise-address=127.0.0.1 --endpoint-reconciler-type=none \
    --token-auth-file=users --service-cluster-ip-range=10.96.0.0/24 --service-account-issuer=test \
    --service-account-key-file=key --service-account-signing-key-file=key";

const CONTROLLERS: &str = "kube-controller-manager --kubeconfig=$KUBECONFIG --leader-elect=false --secure-port=0 \
    --controllers=job,deployment,replicaset,resourcequota,serviceaccount,garbagecollector";

/// A control plane and the node of an admin, in a network namespace without a route out.
struct ControlPlane {
    processes: Vec<NodeProcess>,
    desk: MeshHome,
    _network: Network,
}

impl ControlPlane {
    fn start() -> Option<Self> {
        if let Some(program) = PROGRAMS.iter().find(|program| !skip::is_installed(program)) {
            skip::unable(format_args!("{program} is not installed"));
            return None;
        }
        let network = Network::new(1)?;
        let desk = MeshHome::at(network.host(0));
        let mut plane = Self { processes: Vec::new(), desk, _network: network };
        plane.ok(CONFIGURE);
        plane.processes.extend(["etcd", API_SERVER].map(|line| plane.spawn(line)));
        plane.wait_for("kubectl get --raw /readyz");
        plane.processes.push(plane.spawn(CONTROLLERS));
        plane.ok("mesh init");
        let mut node = NodeProcess::join(&plane.desk, &[]);
        node.wait_for_line("listening on");
        plane.processes.push(node);
        Some(plane)
    }

    fn shell(&self, text: &str) -> Command {
        let (home, own) = (self.desk.home(), binary());
        let path =
            format!("{}:{}", own.parent().unwrap().display(), std::env::var("PATH").unwrap());
        let mut command = self.desk.host().unwrap().command("setpriv");
        command.args(["--pdeathsig", "KILL", "sh", "-ec", text]).current_dir(home).env_clear();
        command.env("PATH", path).env("HOME", home).env("MESH_HOME", home);
        command.env("KUBECONFIG", home.join("kubeconfig"));
        command
    }

    fn spawn(&self, line: &str) -> NodeProcess {
        NodeProcess::start(&mut self.shell(&format!("exec {line}")))
    }

    #[track_caller]
    fn ok(&self, text: &str) -> String {
        run(&mut self.shell(text)).ok()
    }

    #[track_caller]
    fn wait_for(&self, text: &str) {
        wait_until(text, || run(&mut self.shell(text)).code == Some(0));
    }

    /// Creates a namespace with a quota and a Pod Security Standard.
    fn namespace(&self, name: &str, quota: &str, standard: &str) {
        self.ok(&format!(
            "kubectl create namespace {name}; kubectl -n {name} create quota all --hard={quota}
             kubectl label namespace {name} pod-security.kubernetes.io/enforce={standard}"
        ));
        self.wait_for(&format!(
            "kubectl -n {name} get serviceaccount default; kubectl -n {name} get quota -o json | grep used"
        ));
    }

    /// Starts a burst, and commands for its worker.
    fn burst(&self, namespace: &str) -> [NodeProcess; 2] {
        let burst = format!("mesh burst k8s --max=1 --start-time=1s -- --namespace {namespace}");
        [
            self.spawn(&burst),
            self.spawn("mesh xargs -j2 --remote-only -- sh -c 'sleep 1' ::: $(seq 1000)"),
        ]
    }

    /// Waits for a pod that has no status yet.
    fn new_pod(&self, namespace: &str) -> Value {
        let mut found = None;
        wait_until("a pod", || {
            let pods = json_of(&self.ok(&format!("kubectl -n {namespace} get pods -o json")));
            let is_new = |pod: &&Value| pod["status"]["containerStatuses"].is_null();
            found = pods["items"].as_array().unwrap().iter().find(is_new).cloned();
            found.is_some()
        });
        found.unwrap()
    }

    fn set_status(&self, pod: &Value, status: Value) {
        let [name, namespace] = ["name", "namespace"].map(|key| &pod["metadata"][key]);
        let patch = json!({"status": status});
        self.ok(&format!(
            "kubectl -n {namespace} patch pod {name} --subresource=status -p '{patch}'"
        ));
    }
}

fn with_container(phase: &str, state: Value) -> Value {
    let container =
        json!({"name": "worker", "image": "mesh", "imageID": "", "ready": false, "state": state});
    json!({"phase": phase, "containerStatuses": [container]})
}

#[test]
fn a_job_requests_what_quotas_count_and_pulls_an_image_that_may_have_changed() {
    let pod = |options: &[&str]| {
        json_of(&input_of(&[&["k8s"], options].concat(), &[]))["spec"]["template"]["spec"].take()
    };
    let usual = pod(&["--slots=2"]);
    let (container, resources) = (&usual["containers"][0], json!({"cpu": "2", "memory": "4096Mi"}));
    assert_eq!(container["resources"], json!({"requests": resources, "limits": resources}));
    assert!(container["args"].as_array().unwrap().contains(&json!("--memory=1792M")));
    assert_eq!(container["securityContext"]["capabilities"], json!({"add": ["SYS_CHROOT"]}));
    let architecture = if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" };
    assert_eq!(usual["nodeSelector"]["kubernetes.io/arch"], architecture);
    assert_eq!(pod(&["--memory=1G"])["containers"][0]["resources"]["limits"]["memory"], "1024Mi");
    for (image, policy) in [
        ("example.org/mesh:latest", "Always"),
        ("registry:5000/mesh", "Always"),
        ("example.org/mesh:0.2", "IfNotPresent"),
        ("example.org/mesh@sha256:00", "IfNotPresent"),
        ("localhost/mesh:latest", "IfNotPresent"),
    ] {
        assert_eq!(pod(&["--image", image])["containers"][0]["imagePullPolicy"], policy, "{image}");
    }
}

#[test]
fn the_ticket_of_the_deployment_lasts_a_year() {
    let template = include_str!("../../../cli/package/kubernetes.yaml");
    let options = template.split_once("$(mesh ").unwrap().1.split_once(')').unwrap().0;
    let ticket = Desk::new().home().ok(options.split(' '));
    let ticket: mesh_protocol::wire::admission::Ticket = ticket.parse().unwrap();
    let now = std::time::UNIX_EPOCH.elapsed().unwrap().as_secs();
    assert!(ticket.expires_s > now + 364 * 86_400);
}

#[test]
fn kubernetes_admits_the_pods_or_the_burst_reports_why_not() {
    let Some(plane) = ControlPlane::start() else { return };
    let ample = "requests.cpu=9,requests.memory=99Gi,limits.cpu=9,limits.memory=99Gi";
    for (namespace, quota, standard, reason) in [
        ("strict", ample, "restricted", "failed: its pod is forbidden: violates PodSecurity"),
        ("small", "requests.memory=1Gi", "baseline", "waits: its pod is forbidden: exceeded quota"),
    ] {
        plane.namespace(namespace, quota, standard);
        let [mut burst, _command] = plane.burst(namespace);
        burst.wait_for_line(reason);
        burst.interrupt();
        assert_eq!(plane.ok(&format!("kubectl -n {namespace} get jobs -o name")), "");
    }
    plane.burst("absent")[0].wait_for_line(r#"namespaces "absent" not found"#);

    plane.namespace("failing", ample, "baseline");
    let [mut burst, command] = plane.burst("failing");
    let pod = plane.new_pod("failing");
    let unplaced = json!({"type": "PodScheduled", "status": "False", "reason": "Unschedulable", "message": "0/3"});
    plane.set_status(&pod, json!({"conditions": [unplaced]}));
    burst.wait_for_line("a worker waits: its pod is pending: Unschedulable: 0/3");
    let pulling = json!({"waiting": {"reason": "ErrImagePull", "message": "not found"}});
    plane.set_status(&pod, with_container("Pending", pulling));
    burst.wait_for_line("a worker failed: its container cannot start: ErrImagePull: not found");
    let ended = json!({"terminated": {"exitCode": 69, "reason": "Error", "message": "mesh: why\nhint: how\n"}});
    plane.set_status(&plane.new_pod("failing"), with_container("Failed", ended));
    burst.wait_for_line("a worker failed: its container ended with status 69 (Error): mesh: why");
    drop((burst, command));

    plane.namespace("working", ample, "baseline");
    let _burst = plane.burst("working");
    let container = plane.new_pod("working")["spec"]["containers"][0].take();
    let words = Vec::from_iter(container["args"].as_array().unwrap().iter().map(Value::to_string));
    let (words, ticket) =
        (words.join(" ").replace("$(JOB_COMPLETION_INDEX)", "0"), &container["env"][0]["value"]);
    let _worker = plane.spawn(&format!("env MESH_TICKET={ticket} mesh {words}"));
    plane.wait_for("mesh peers | grep 'connected.*burst-'");

    plane.namespace("team", ample, "restricted");
    let template = concat!(env!("CARGO_MANIFEST_DIR"), "/../cli/package/kubernetes.yaml");
    let create_ticket = format!("sed -n 's/^#   //p' '{template}' | sh -e");
    plane.ok(&format!(
        "kubectl config set-context --current --namespace=team; {create_ticket}; {create_ticket}
         sed '/^---/,$d' '{template}' | kubectl apply -f -"
    ));
    plane.new_pod("team");

    plane.namespace("walled", ample, "restricted");
    plane.ok("echo 'join.min-isolation = \"mapped\"' > \"$MESH_HOME/config.toml\"");
    let _burst = plane.burst("walled");
    let pod = plane.new_pod("walled");
    assert_eq!(pod["spec"]["containers"][0]["securityContext"]["runAsNonRoot"], true);
}
