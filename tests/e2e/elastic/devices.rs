//! Thunks that demand devices. `/dev/zero` plays the GPU.

use std::fs;

use mesh_tests::{MeshHome, NodeProcess};

use super::{Desk, run, script};

const DESCRIPTION: &str = "
cdiVersion: 0.6.0
kind: example.org/gpu
devices:
- name: '0'
  containerEdits:
    env: [GPU=first]
    deviceNodes: [{path: /dev/gpu0, hostPath: /dev/zero}]
containerEdits:
  mounts: [{hostPath: DRIVER, containerPath: /usr/lib/libgpu.so, options: [ro, bind]}]
  hooks: [{hookName: createContainer, path: /bin/false}]
";

const USES_IT: &str = "-i /bin/head -i /bin/chmod -- sh -c '/bin/head -c 2 /dev/gpu0; /bin/head /usr/lib/libgpu.so; echo $GPU; \
                       ! /bin/chmod 666 /dev/gpu0 && ! (echo > /usr/lib/libgpu.so)'";

#[test]
fn a_thunk_runs_where_its_device_is_and_again_with_another_driver() {
    let (desk, other, directory) = (Desk::new(), MeshHome::new(), tempfile::tempdir().unwrap());
    let driver = directory.path().join("driver");
    fs::write(
        directory.path().join("gpu.yaml"),
        DESCRIPTION.replace("DRIVER", driver.to_str().unwrap()),
    )
    .unwrap();
    let ask = |options| {
        run(&mut script(desk.home(), directory.path(), &format!("mesh run {options} {USES_IT}")))
    };
    let lacking = ask("--device example.org/gpu");
    assert!(lacking.code != Some(0) && lacking.stderr.contains("example.org/gpu"), "{lacking:?}");
    for version in ["535", "550"] {
        fs::write(&driver, version).unwrap();
        let mut join = other.command_with_parent(["join", "--ephemeral", &desk.ticket()]);
        let mut worker = NodeProcess::start(join.env("MESH_CDI_PATH", directory.path()));
        worker.wait_for_line("hooks");
        mesh_tests::wait_until("the device", || {
            desk.home().ok(["peers"]).contains("example.org/gpu")
        });
        assert_eq!(ask("--device example.org/gpu").ok(), format!("\0\0{version}first"));
        assert_eq!(ask("--remote-only").stdout, "\n", "no other thunk has it");
        let failed = run(&mut script(
            desk.home(),
            directory.path(),
            "mesh run --device example.org/gpu -- sh -c 'echo why >&2; exit 3'",
        ));
        assert!(
            failed.code == Some(65) && failed.stderr.contains("exit status 3: why"),
            "{failed:?}"
        );
        fs::write(&driver, "newer").unwrap();
        let stale = ask("--env NEW=1 --device example.org/gpu");
        assert!(stale.code != Some(0) && stale.stderr.contains("restart the node"), "{stale:?}");
        worker.interrupt();
        mesh_tests::wait_until("the farewell", || desk.members().is_empty());
    }
}

#[test]
fn a_device_that_may_only_be_read_is_not_offered() {
    let (mesh, directory) = (MeshHome::new(), tempfile::tempdir().unwrap());
    for (permissions, is_offered) in [("r", false), ("rwm", true)] {
        let node = format!("/dev/zero, permissions: {permissions}");
        let text = DESCRIPTION.replace("DRIVER", "/bin/sh").replace("/dev/zero", &node);
        fs::write(directory.path().join("gpu.yaml"), text).unwrap();
        let line = "MESH_CDI_PATH=$PWD mesh run --device example.org/gpu -- true";
        let done = run(&mut script(&mesh, directory.path(), line));
        assert_eq!(done.code == Some(0), is_offered, "{done:?}");
    }
}

/// The shape that `nvidia-ctk cdi generate` writes. No loader searches the directory of the library.
const WITH_LINKS: &str = "
kind: example.org/gpu
devices:
- name: '0'
  containerEdits:
    deviceNodes: [{path: /dev/gpu0, hostPath: /dev/zero}]
    hooks: [{args: [hook, create-symlinks, --link, '../gpu0::/dev/dri/by-path/card']}]
containerEdits:
  mounts: [{hostPath: DRIVER, containerPath: /opt/gpu/libgpu.so.570.1}]
  hooks:
  - args: [hook, create-symlinks, --link, 'libgpu.so.1::/opt/gpu/libgpu.so']
  - args: [hook, update-ldcache, --folder, /opt/gpu]
";

const LOADS_IT: &str = r#"
#include <dlfcn.h>
#include <fcntl.h>
#include <stdio.h>
#include <unistd.h>
void try(const char *what, int works) { if (works) printf("%s ", what); }
int reads(const char *path) { char byte; return read(open(path, O_RDONLY), &byte, 1) == 1; }
int main(void) {
  try("soname", dlopen("libgpu.so.1", RTLD_NOW) != 0);
  try("alias", dlopen("libgpu.so", RTLD_NOW) != 0);
  try("beside", reads("/opt/gpu/libgpu.so"));
  try("thread", write(open("/proc/thread-self/comm", O_WRONLY), "name", 4) == 4);
  try("drivers", !access("/proc/driver", R_OK) && reads("/proc/devices"));
  try("host", reads("/proc/cmdline") || reads("/proc/sys/kernel/random/boot_id") || reads("/proc/kallsyms"));
  try("init", open("/proc/1/mem", O_RDWR) >= 0 || open("/proc/1/oom_score_adj", O_WRONLY) >= 0);
}
"#;

#[test]
fn a_thunk_with_a_device_loads_its_driver_by_name_and_can_name_threads() {
    let (mesh, directory) = (MeshHome::new(), tempfile::tempdir().unwrap());
    let driver = directory.path().join("driver");
    fs::write(
        directory.path().join("gpu.yaml"),
        WITH_LINKS.replace("DRIVER", driver.to_str().unwrap()),
    )
    .unwrap();
    fs::write(directory.path().join("user.c"), LOADS_IT).unwrap();
    let shell = |text| {
        run(script(&mesh, directory.path(), text).env("MESH_CDI_PATH", directory.path())).ok()
    };
    shell(
        "gcc user.c -o user; echo 'int x;' | gcc -xc - -shared -Wl,-soname,libgpu.so.1 -o driver",
    );
    assert_eq!(
        shell("mesh run --device example.org/gpu -i user -- ./user"),
        "soname alias beside thread drivers "
    );
    assert_eq!(shell("mesh run -i user -- ./user"), "");
}
