//! A headless Chromium, controlled through the DevTools protocol on a pipe.

use std::io::{BufRead, BufReader, Write};
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::mpsc::{self, Receiver};
use std::time::Instant;

use mesh_tests::{PATIENCE, skip};
use serde_json::{Value, json};
use tempfile::TempDir;

/// Keeps the browser from contacting any host but this one.
const OFFLINE: [&str; 8] = [
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-quic",
    "--disable-sync",
    "--disable-features=MediaRouter,NetworkTimeServiceQuerying",
    "--no-first-run",
    "--no-proxy-server",
    "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
];

/// A browser with one tab. It ends on drop.
pub(super) struct Browser {
    child: Child,
    commands: ChildStdin,
    messages: Receiver<Value>,
    next_id: u64,
    session: Option<Value>,
    /// Errors of the page, and the addresses that it has requested.
    pub(super) errors: Vec<String>,
    pub(super) requests: Vec<String>,
    _profile: TempDir,
}

impl Browser {
    /// Opens a page; `None` without Chromium.
    pub(super) fn open(address: &str) -> Option<Self> {
        skip::has_program("chromium").then_some(())?;
        let profile = tempfile::tempdir().unwrap();
        let mut command = Command::new("setpriv");
        command.args([
            "--pdeathsig",
            "KILL",
            "sh",
            "-c",
            r#"exec chromium "$@" 3<&0 4>&1 <&- >/dev/null"#,
            "sh",
        ]);
        command.args(["--headless", "--disable-gpu", "--remote-debugging-pipe"]).args(OFFLINE);
        // Chromium refuses to start as root otherwise.
        command.args(rustix::process::geteuid().is_root().then_some("--no-sandbox"));
        command
            .arg(format!("--user-data-dir={}", profile.path().display()))
            .env("HOME", profile.path());
        let mut child = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        let (commands, output) =
            (child.stdin.take().unwrap(), BufReader::new(child.stdout.take().unwrap()));
        let (sender, messages) = mpsc::channel();
        std::thread::spawn(move || {
            let mut all = output.split(0).map_while(|it| serde_json::from_slice(&it.ok()?).ok());
            all.try_for_each(|message: Value| sender.send(message))
        });
        let (errors, requests) = Default::default();
        let mut browser = Self {
            child,
            commands,
            messages,
            next_id: 0,
            session: None,
            errors,
            requests,
            _profile: profile,
        };
        let mut target = browser.call("Target.createTarget", json!({"url": "about:blank"}));
        target["flatten"] = json!(true);
        browser.session = Some(browser.call("Target.attachToTarget", target)["sessionId"].take());
        for domain in ["Runtime", "Log", "Network", "Page"] {
            browser.call(&format!("{domain}.enable"), json!({}));
        }
        browser.look(1280, "light");
        browser.call("Page.navigate", json!({"url": address}));
        browser.wait_for("location.protocol === 'http:' && document.readyState === 'complete'");
        Some(browser)
    }

    #[track_caller]
    fn call(&mut self, method: &str, params: Value) -> Value {
        self.next_id += 1;
        let mut command = json!({"id": self.next_id, "method": method, "params": params});
        self.session.iter().for_each(|it| command["sessionId"] = it.clone());
        self.commands.write_all(format!("{command}\0").as_bytes()).unwrap();
        let began = Instant::now();
        loop {
            let left = PATIENCE.saturating_sub(began.elapsed());
            let Ok(mut message) = self.messages.recv_timeout(left) else {
                panic!("no answer to {command}; errors of the page: {:?}", self.errors)
            };
            let event = &message["params"];
            match message["method"].as_str() {
                Some("Runtime.exceptionThrown" | "Runtime.consoleAPICalled" | "Log.entryAdded") => {
                    self.errors.push(event.to_string());
                }
                Some("Network.requestWillBeSent") => {
                    self.requests.extend(event["request"]["url"].as_str().map(str::to_owned));
                }
                None if message["id"] == self.next_id => {
                    assert!(message["error"].is_null(), "{command}: {message}");
                    return message["result"].take();
                }
                _ => {}
            }
        }
    }

    /// Returns the value of a JavaScript expression, which may use `text(selector)` and `all(selector)`.
    #[track_caller]
    pub(super) fn evaluate(&mut self, expression: &str) -> Value {
        let expression = format!(
            "{{ const all = (it) => [...document.querySelectorAll(it)];
                const text = (it) => all(it).map((found) => found.textContent).join('\\n');
                {expression} }}"
        );
        let options =
            json!({"expression": expression, "awaitPromise": true, "returnByValue": true});
        let mut result = self.call("Runtime.evaluate", options);
        assert!(result["exceptionDetails"].is_null(), "{result}");
        result["result"]["value"].take()
    }

    /// Waits until an expression is true. Checks it after each change of the page.
    #[track_caller]
    pub(super) fn wait_for(&mut self, condition: &str) {
        self.evaluate(&format!(
            "new Promise((resolve) => {{
                const check = () => ({condition}) && resolve();
                new MutationObserver(check).observe(document, {{subtree: true, childList: true, attributes: true}});
                document.addEventListener('readystatechange', check);
                check();
            }})"
        ));
    }

    /// Sets the width of the window and the scheme of colours, and waits until the page is drawn.
    pub(super) fn look(&mut self, width: u32, scheme: &str) {
        let size = json!({"width": width, "height": 900, "deviceScaleFactor": 1, "mobile": false});
        self.call("Emulation.setDeviceMetricsOverride", size);
        let features = json!([{"name": "prefers-color-scheme", "value": scheme}]);
        self.call("Emulation.setEmulatedMedia", json!({"features": features}));
        self.evaluate(
            "new Promise((resolve) => requestAnimationFrame(() => requestAnimationFrame(resolve)))",
        );
    }

    /// Presses the mouse at a share of an element's width, and releases it at another.
    pub(super) fn drag(&mut self, selector: &str, shares: [f64; 2]) {
        let place = self.evaluate(&format!(
            "const it = all('{selector}')[0]; it.scrollIntoView(); it.getBoundingClientRect().toJSON()"
        ));
        let [x, y, width, height] =
            ["x", "y", "width", "height"].map(|it| place[it].as_f64().unwrap());
        for (kind, share) in
            [("mousePressed", shares[0]), ("mouseMoved", shares[1]), ("mouseReleased", shares[1])]
        {
            let event = json!({"type": kind, "x": x + share * width, "y": y + height / 2.0, "button": "left", "clickCount": 1});
            self.call("Input.dispatchMouseEvent", event);
        }
    }

    /// Saves a picture of the whole page if `MESH_TESTS_SCREENSHOTS` names a directory.
    pub(super) fn photograph(&mut self, name: &str) {
        let Some(directory) = std::env::var_os("MESH_TESTS_SCREENSHOTS") else { return };
        let clip = self.evaluate("({x: 0, y: 0, width: innerWidth, height: document.documentElement.scrollHeight, scale: 1})");
        let picture = self
            .call("Page.captureScreenshot", json!({"clip": clip, "captureBeyondViewport": true}));
        let bytes =
            data_encoding::BASE64.decode(picture["data"].as_str().unwrap().as_bytes()).unwrap();
        std::fs::write(std::path::Path::new(&directory).join(format!("{name}.png")), bytes)
            .unwrap();
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        // A regular end also stops the other processes of the browser, which write into the profile.
        let _ = self.commands.write_all(b"{\"id\":0,\"method\":\"Browser.close\"}\0");
        while self.messages.recv_timeout(PATIENCE).is_ok() {}
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
