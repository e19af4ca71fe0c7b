//! `mesh dashboard`, in Chromium and for other clients.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::process::{Child, Stdio};

use mesh_tests::{MeshHome, NodeProcess, TestMesh, With, finished};
use serde_json::{Value, json};

use super::browser::Browser;
use super::top::Top;
use super::{HeldBuild, logs, project};

/// Text that would run or load something if the page took it as markup.
const MARKUP: &str = "<img src=x onerror=alert(1)>";

/// A running `mesh dashboard`.
pub(super) struct Dashboard {
    child: Child,
    pub(super) address: String,
}

impl Dashboard {
    pub(super) fn start(home: &MeshHome) -> Self {
        let mut child =
            home.command_with_parent(["dashboard"]).stdout(Stdio::piped()).spawn().unwrap();
        let address = BufReader::new(child.stdout.take().unwrap()).lines().next().unwrap().unwrap();
        Self { child, address }
    }

    /// Returns the answer to a request, in which `HOST` and `SECRET` stand for the parts of the address.
    fn ask(&self, request: &str) -> String {
        let [_, _, host, secret, _] = Vec::from_iter(self.address.split('/'))[..] else {
            panic!("{}", self.address)
        };
        let (mut stream, mut answer) = (TcpStream::connect(host).unwrap(), String::new());
        write!(stream, "{}\r\n\r\n", request.replace("HOST", host).replace("SECRET", secret))
            .unwrap();
        stream.read_to_string(&mut answer).unwrap();
        answer
    }

    pub(super) fn get(&self, path: &str) -> Value {
        let answer = self.ask(&format!("GET /SECRET/{path} HTTP/1.1\r\nHost: HOST"));
        serde_json::from_str(answer.split_once("\r\n\r\n").unwrap().1).expect(&answer)
    }

    /// Checks the page in each look, and that it has had no error and has loaded nothing from elsewhere.
    #[track_caller]
    fn check_looks(&self, browser: &mut Browser, name: &str) {
        for (look, width, scheme) in
            [("dark", 1280, "dark"), ("narrow", 360, "light"), ("light", 1280, "light")]
        {
            browser.look(width, scheme);
            browser.photograph(&format!("{name}-{look}"));
            let is_dark = browser
                .evaluate("getComputedStyle(document.body).backgroundColor.match(/\\d+/)[0] < 128");
            assert_eq!(is_dark, scheme == "dark", "{look}");
            assert_eq!(
                browser.evaluate("document.documentElement.scrollWidth <= innerWidth"),
                true,
                "{look}"
            );
        }
        assert_eq!(browser.errors, [""; 0]);
        assert!(
            browser.requests.iter().all(|it| it.starts_with(&self.address)),
            "{:?}",
            browser.requests
        );
    }
}

impl Drop for Dashboard {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Returns the number of the timeline's pixels that have a colour of the style sheet.
fn pixels(browser: &mut Browser, colour: &str) -> u64 {
    let count = browser.evaluate(&format!(
        "const canvas = all('#timeline')[0];
         const wanted = getComputedStyle(all('.toolbar .{colour}')[0]).backgroundColor.match(/\\d+/g);
         const copy = new OffscreenCanvas(canvas.width, canvas.height).getContext('2d');
         copy.drawImage(canvas, 0, 0);
         const {{ data }} = copy.getImageData(0, 0, canvas.width, canvas.height);
         data.filter((_, at) => at % 4 === 0 && wanted.every((it, part) => Math.abs(data[at + part] - it) < 9)).length"
    ));
    count.as_u64().unwrap()
}

#[test]
fn chromium_shows_the_pool_during_a_build_and_then_its_critical_path_and_causes() {
    let members = TestMesh::of((0..2).map(|_| MeshHome::new()).collect(), &["--slots", "1"]);
    let (home, other) = (members.home(0), MeshHome::new());
    let mut node =
        NodeProcess::join(&other, &[&home.ok(["invite"]), "--name", MARKUP, "--slots", "0"]);
    node.wait_for_line("n0 connected");
    let (project, dashboard) = (project(6), Dashboard::start(home));
    let Some(mut browser) = Browser::open(&dashboard.address) else { return };
    browser.wait_for("all('#members li').length === 3 && text('#build-list').includes('None yet')");

    let build = HeldBuild::start(&project, home);
    browser.wait_for(
        "all('#members .working .mark-0').length === 1 && text('#build-list').includes('running')",
    );
    browser.wait_for("text('#steps').includes('all slots that fit are busy') && text('#steps').includes('gcc unit')");
    dashboard.check_looks(&mut browser, "running");
    drop(build);

    project.build(With::Elsewhere(home), "make").ok();
    project.edit("sed -i s/1/2/ common.h");
    let mut again = project.ready(With::Elsewhere(home), "make");
    finished(again.arg(format!("NOTE={MARKUP}")).output().unwrap()).ok();
    browser.wait_for("text('#causes li').includes('common.h has changed6 steps')");
    let causes = browser.evaluate("text('#causes li')");
    assert_eq!(
        causes,
        "common.h has changed6 steps\nit reads the output of a step that ran2 steps"
    );
    let states = browser.evaluate("text('#build-list button > :first-child')");
    assert_eq!(states, "succeeded\nsucceeded\ninterrupted");
    let path = browser.evaluate("text('#critical bdi').replace(/\\d/, '')");
    assert_eq!(path, "cc unit.c\nar units.a\nlink program");
    assert!(pixels(&mut browser, "critical") > 0 && pixels(&mut browser, "mark-0") > 0);
    browser.drag("#critical button", [0.5, 0.5]);
    browser.wait_for("/on n1Why it ran: common.h has changed/.test(text('#step'))");
    browser.wait_for("text('#credits tr:first-child').startsWith('n1')");
    let texts = browser.evaluate("[text('#members'), text('#build-list'), all('img').length]");
    assert!(
        (0..2).all(|it| texts[it].as_str().unwrap().contains(MARKUP)) && texts[2] == 0,
        "{texts}"
    );
    dashboard.check_looks(&mut browser, "built");

    // The address of an earlier build shows that one in another browser.
    let address = browser.evaluate("all('#build-list button')[2].click(); location.href");
    drop(browser);
    let mut other = Browser::open(address.as_str().unwrap()).unwrap();
    other.wait_for("text('#build-list [aria-pressed=true]').startsWith('interrupted')");
    other.wait_for(
        "/mesh .*make.* in \\/.*, interrupted/s.test(text('#build-title').replace(/\\s+/g, ' '))",
    );
}

#[test]
fn chromium_and_top_show_200_members() {
    // Without optimisation, 200 idle nodes alone need two cores.
    mesh_tests::use_optimised_binary();
    // Each node stands for a machine. At normal priority, the 199 others are an owner who leaves it no core to lend.
    rustix::process::nice(19).unwrap();
    let homes = (0..200).map(|_| MeshHome::new()).collect();
    let members = TestMesh::unconnected(homes, &["--slots", "1", "--view", "8"]);
    let (home, project) = (members.home(0), project(60));
    let (dashboard, mut top) = (Dashboard::start(home), Top::start(home));
    let Some(mut browser) = Browser::open(&dashboard.address) else { return };
    browser.wait_for("all('#members .idle').length === 200");
    top.wait_for(&["200 members 0 of 200 slots busy", "members 1 to 18 of 200"]);
    top.press("\x1b[F");
    top.wait_for(&["n199", "members 183 to 200 of 200"]);
    drop(top);
    std::thread::scope(|scope| {
        let build = scope.spawn(|| project.build(With::Elsewhere(home), "make -j64").ok());
        browser.wait_for("all('#members .working').length > 1");
        dashboard.check_looks(&mut browser, "many-members");
        build.join().unwrap();
    });
    browser
        .wait_for("text('#build-list').startsWith('succeeded') && all('#credits tr').length > 2");
}

#[test]
fn chromium_shows_50_000_steps() {
    let home = MeshHome::new();
    let dashboard = Dashboard::start(&home);
    let items: String = (0..50_000).map(|it| format!("{it}\n")).collect();
    let ended =
        home.run_with(["xargs", "--network", "-q", "-j4", "test", "31415", "!="], items.as_bytes());
    assert_eq!(ended.code, Some(1), "{ended:?}");
    let Some(mut browser) = Browser::open(&dashboard.address) else { return };
    browser.wait_for("text('#build-totals').includes('Steps run50,000') && text('#causes').includes('49,999 steps')");
    assert!(pixels(&mut browser, "failed") > 0, "one failure is visible among all steps");
    assert!(browser.evaluate("all('*').length").as_u64() < Some(2000));
    dashboard.check_looks(&mut browser, "many-steps");
    browser.evaluate(
        "const it = all('#search')[0]; it.value = '!= 31415'; it.dispatchEvent(new Event('input'))",
    );
    browser.drag("#longest button", [0.5, 0.5]);
    browser.wait_for("text('#step').includes('failed: exit status 1')");
    browser.drag("#timeline", [0.5, 0.52]);
    browser.wait_for("!all('#unzoom')[0].hidden");
    browser.photograph("many-steps-zoomed");
}

#[test]
fn only_the_printed_address_on_this_machine_gives_access_and_only_for_reading() {
    let Some(home) = MeshHome::ordinary() else { return };
    let dashboard = Dashboard::start(&home);
    for (request, status) in [
        ("GET /SECRET/ HTTP/1.1\r\nHost: HOST", 200),
        ("GET /SECRET/builds HTTP/1.1\r\nHost: localhost:8000", 200),
        ("GET / HTTP/1.1\r\nHost: HOST", 403),
        ("GET /builds HTTP/1.1\r\nHost: HOST", 403),
        ("GET /SECRET/builds HTTP/1.1\r\nHost: example.org", 403),
        ("GET /SECRET/builds HTTP/1.0", 403),
        ("POST /SECRET/builds HTTP/1.1\r\nHost: HOST", 405),
        ("GET /SECRET/builds/.. HTTP/1.1\r\nHost: HOST", 404),
        ("GET /SECRET/../config.toml HTTP/1.1\r\nHost: HOST", 404),
    ] {
        let answer = dashboard.ask(request);
        assert_eq!(answer.split(' ').nth(1), Some(&*status.to_string()), "{request}: {answer}");
    }
    let problem = dashboard.get("pool")["problem"].take();
    assert_eq!(problem, "no node runs on this machine; `mesh join --detach` starts one");
    let refused = home.run(["dashboard", "--listen", "0.0.0.0:9475"]);
    assert!(refused.code == Some(64) && refused.stderr.contains("loopback"), "{refused:?}");
}

#[test]
fn logs_of_commands_have_their_results_and_no_secret() {
    let (home, secret) = (MeshHome::new(), "ghp_0123456789abcdefghijABCDEFGHIJ012345");
    let mut command = home.command(["xargs", "test", secret, "=", ":::", "a", "b"]);
    assert_eq!(finished(command.env("GITHUB_TOKEN", secret).output().unwrap()).code, Some(2));
    assert!(
        logs(&home).contains("test $GITHUB_TOKEN = a") && !logs(&home).contains(secret),
        "{}",
        logs(&home)
    );
    let dashboard = Dashboard::start(&home);
    let build = &dashboard.get("builds")[0];
    assert_eq!((&build["state"], &build["end"]["run"]), (&json!("failed"), &json!(2)), "{build}");
    let timeline = dashboard.get(&format!("builds/{}", build["id"].as_str().unwrap()));
    assert_eq!(timeline["steps"][1][5], "exit status 1", "{timeline}");
}
