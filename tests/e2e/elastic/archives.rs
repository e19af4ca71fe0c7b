//! `mesh image import` of archives in the forms that Docker accepts, and of images with several variants.

use std::fs;

use mesh_protocol::name::Digest;
use mesh_tests::{Finished, MeshHome};
use serde_json::{Value, json};

use super::{json_of, run, script};

const ARCHITECTURE: &str = if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" };

/// A home with an image layout in `layout`.
struct Layout(MeshHome);

impl Layout {
    fn new() -> Self {
        let layout = Self(MeshHome::new());
        layout.run("mkdir -p layout/blobs/sha256").ok();
        layout
    }

    fn run(&self, text: &str) -> Finished {
        run(&mut script(&self.0, self.0.home(), text))
    }

    fn blob(&self, bytes: &[u8]) -> Value {
        let hex = Digest::of(bytes).hex();
        fs::write(self.0.home().join(format!("layout/blobs/sha256/{hex}")), bytes).unwrap();
        json!({"digest": format!("sha256:{hex}"), "size": bytes.len()})
    }

    /// Adds an image whose variable `WHICH` identifies it, and returns its descriptor.
    fn image(&self, name: &str, variant: &str) -> Value {
        let platform = json!({"os": "linux", "architecture": ARCHITECTURE, "variant": variant});
        let (layer, mut config) = (self.blob(&[0; 1024]), platform.clone());
        config["rootfs"] = json!({"diff_ids": [layer["digest"]]});
        config["config"] = json!({"Env": [format!("WHICH={name} {variant}")]});
        let manifest =
            json!({"config": self.blob(config.to_string().as_bytes()), "layers": [layer]});
        let mut descriptor = self.blob(manifest.to_string().as_bytes());
        descriptor["platform"] = platform;
        descriptor["annotations"] = json!({"io.containerd.image.name": name});
        descriptor
    }

    fn index(&self, images: &[Value]) {
        let index = json!({"manifests": images}).to_string();
        fs::write(self.0.home().join("layout/index.json"), index).unwrap();
    }

    /// Imports an image, and returns its name and its variable.
    fn import(&self, command: &str) -> (String, String) {
        let listed =
            json_of(&self.run(&format!("{command} > /dev/null; mesh image list --json")).ok());
        let text = |value: &Value| value.as_str().unwrap().to_owned();
        self.0.ok(["image", "remove", &text(&listed[0]["name"])]);
        (text(&listed[0]["name"]), text(&listed[0]["environment"]["WHICH"]))
    }
}

#[test]
fn an_archive_may_be_compressed_or_piped() {
    let layout = Layout::new();
    layout.index(&[layout.image("tool", "")]);
    layout.run("tar -C layout -cf i.tar .; gzip -k i.tar; bzip2 -k i.tar; xz -k0 i.tar").ok();
    for file in ["i.tar.gz", "i.tar.bz2", "i.tar.xz"] {
        assert_eq!(layout.import(&format!("mesh image import {file}")).0, "i");
        let cut = layout.run(&format!("head -c 200 {file} > cut; mesh image import cut"));
        assert_eq!(cut.code, Some(65), "{cut:?}");
    }
    for file in ["i.tar", "i.tar.xz"] {
        assert_eq!(layout.import(&format!("cat {file} | mesh image import -")).0, "image");
    }
    for other in ["yes", "seq 9999 | gzip", "head -c 1M /dev/zero | gzip"] {
        assert_eq!(layout.run(&format!("{other} | mesh image import -")).code, Some(65));
    }
}

#[test]
fn a_tag_may_be_as_short_as_docker_and_podman_allow() {
    let layout = Layout::new();
    let names = [
        "docker.io/library/tool:12",
        "docker.io/team/tool:latest",
        "localhost/own:1",
        "example.org/far:1",
    ];
    layout.index(&names.map(|name| layout.image(name, "")));
    for (tag, meant) in [("tool:12", 0), ("library/tool:12", 0), ("team/tool", 1), ("own:1", 2)] {
        let which = layout.import(&format!("mesh image import --tag {tag} layout")).1;
        assert_eq!(which.trim(), names[meant]);
    }
    for option in ["", "--tag tool", "--tag far:1"] {
        let refused = layout.run(&format!("mesh image import {option} layout"));
        assert!(refused.code == Some(65) && refused.stderr.contains(names[3]), "{refused:?}");
    }
}

#[test]
fn the_oldest_variant_that_the_archive_has_is_imported() {
    let layout = Layout::new();
    let mut absent = layout.image("tool", "");
    absent["digest"] = format!("sha256:{}", "0".repeat(64)).into();
    layout.index(&[
        layout.image("tool", "v4"),
        absent,
        layout.image("tool", "v1"),
        layout.image("tool", "v2"),
    ]);
    assert_eq!(layout.import("mesh image import layout").1, "tool v1");

    layout.index(&[layout.image("tool", "v4")]);
    let has_it = ARCHITECTURE != "amd64"
        || fs::read_to_string("/proc/cpuinfo").unwrap().contains("avx512vl");
    assert_eq!(layout.run("mesh image import layout").code, Some(if has_it { 0 } else { 65 }));
}
