//! The image of a worker, and images as the roots of thunks, against the tools of others.

use super::containers::Podman;

/// Creates an image of three layers with umoci, and unpacks it into `expected`.
const LAYERS: &str = r#"
umoci init --layout own && umoci new --image own:1
layer() { rm -rf b; umoci unpack --image own:1 b; (cd b/rootfs; eval "$1"); umoci repack --image own:1 b; }
programs="/bin/sh /bin/cat /bin/find /bin/sort"
layer 'cp -L --parents $programs $(ldd $programs | grep -o "/lib[^ ]*" | sort -u) .
       mkdir -p data/gone data/opaque data/empty; cd data; for f in old kept gone/f opaque/f file; do echo $f > $f; done'
layer 'cd data; rm -r old gone file; mkdir file; echo new > kept; ln kept hard; ln -s /data/kept soft; chmod 750 kept; chmod 700 file; chmod 1777 empty; echo all > file/all; chmod 666 file/all; for m in 600 644; do head -c 2M /dev/zero > $m; chmod $m $m; done; ln -s data/empty ../tmp; mknod ../null c 1 3; ln ../null ../void'
mkdir new && echo new > new/g && umoci insert --image own:1 --opaque new /data/opaque
umoci config --image own:1 --config.env GREETING=hello
umoci unpack --image own:1 expected
"#;

const LIST: &str = r#"sh -c 'find /data -printf "%p %y %m %l\n" | sort; cat /data/hard /data/soft /data/file/all; echo $GREETING'"#;

#[test]
fn other_tools_accept_our_image_and_we_accept_theirs() {
    let Some(podman) = Podman::new() else { return };
    let version = podman.ok("mesh --version");
    podman.ok("cp \"$(command -v mesh)\" copy; umask 077; TZ=Asia/Tokyo ./copy image build -o again.tar; cmp mesh.tar again.tar");
    podman.ok("skopeo inspect docker-archive:mesh.tar; skopeo copy oci-archive:mesh.tar oci:layout:1; umoci unpack --image layout:1 bundle");
    let in_runc = r#"sed -i 's/"terminal": true/"terminal": false/; s/"join",//; s/--ephemeral/--version/' bundle/config.json
                     runc --root state run --bundle bundle mesh-tests-$$"#;
    assert_eq!(podman.ok(in_runc), version);
    let dockerfile = concat!(env!("CARGO_MANIFEST_DIR"), "/../cli/package/Dockerfile");
    podman.ok(&format!("podman build --tag made --file '{dockerfile}' bundle/rootfs/usr/bin"));
    let settings = |image| {
        podman.ok(&format!("podman inspect -f '{{{{.Config.Entrypoint}}}} {{{{.Config.Cmd}}}} {{{{.Config.Env}}}}' {image}"))
    };
    assert_eq!(settings("made"), settings("mesh"));

    podman.ok(LAYERS);
    let expected = podman.ok(&format!("GREETING=hello chroot expected/rootfs /bin/{LIST}"));
    let tree = podman.ok("mesh image import own");
    let changed = podman.ok(
        "! MESH_ENGINE=container mesh run --image own -- sh -c 'echo more >> /data/file/all' 2>&1",
    );
    assert!(changed.contains("changes its input"), "{changed}");
    for engine in ["container", "sandbox"] {
        let line = format!("MESH_ENGINE={engine} mesh run --image own -- {LIST} {engine}");
        assert_eq!(podman.ok(&line), expected, "{engine}");
    }
    for copy in ["docker-archive:d.tar", "--dest-compress-format zstd oci-archive:d.tar"] {
        assert_eq!(
            podman.ok(&format!(
                "rm -f d.tar; skopeo copy -q oci:own:1 {copy}; mesh image import d.tar"
            )),
            tree
        );
    }
    let again = "mesh run --repeatable --image own -- cat /data/kept 2>&1";
    assert!(podman.ok(again).contains("1 run") && podman.ok(again).contains("1 reused"));
    podman.ok("umoci config --image own:1 --author another; mesh image import own");
    assert!(podman.ok(again).contains("1 run"), "the digest is part of the name");

    let damaged = podman.ok(
        "truncate -s 50000 $(ls -S own/blobs/sha256/* | head -1); mesh image import own || echo $?",
    );
    assert_eq!(damaged, "65");
    assert!(podman.ok(again).contains("1 reused"), "the old image stays");
    assert_eq!(podman.ok("mesh image remove own; mesh image remove d; mesh image list"), "");
}
