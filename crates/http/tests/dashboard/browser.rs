//! Controls headless Chromium through chromedriver's WebDriver API.

use std::process::Stdio;
use std::time::Duration;

use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::{Child, Command};
use tokio::time::{Instant, sleep};

use crate::support::Http;

pub(super) const TAB: &str = "\u{e004}";
pub(super) const ENTER: &str = "\u{e007}";
pub(super) const ESCAPE: &str = "\u{e00c}";
pub(super) const END: &str = "\u{e010}";
/// An expression that is true while the page's stream is open.
pub(super) const IS_LIVE: &str = "all('.badge').some((badge) => badge.textContent === 'live')";

/// Returns an expression for the text of a table, with `,` between cells and `;` between rows.
pub(super) fn rows(table: &str) -> String {
    format!("all('.{table} tbody tr').map((row) => [...row.cells].map((cell) => cell.textContent)).join(';')")
}

/// A test that waits this long has hung.
const PATIENCE: Duration = Duration::from_secs(90);
/// Chromium reaches only loopback, and starts none of its own services. As root it can't use its sandbox.
/// With the pipe, it ends when chromedriver does.
const ARGUMENTS: [&str; 9] = [
    "--headless",
    "--no-sandbox",
    "--disable-gpu",
    "--disable-dev-shm-usage",
    "--disable-background-networking",
    "--disable-component-update",
    "--host-resolver-rules=MAP *.test 127.0.0.1, MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
    "--remote-debugging-pipe",
    "--window-size=1280,900",
];
/// What the scripts of the tests can call.
const PRELUDE: &str = "const $ = (css) => document.querySelector(css); \
    const all = (css) => [...document.querySelectorAll(css)]; \
    const shows = (text) => document.body.textContent.includes(text); \
    const frame = () => new Promise((done) => requestAnimationFrame(() => setTimeout(done)));";

pub(super) struct Browser {
    driver: Http,
    session: String,
    _process: Child,
    _files: TempDir,
}

/// Starts chromedriver, and returns its port. It chooses a port for IPv6, and exits if that port is taken for
/// IPv4, so this function tries several times.
async fn start_driver(files: &TempDir) -> (Child, u16) {
    let mut printed = Vec::new();
    for _ in 0..5 {
        let mut command = Command::new("chromedriver");
        command.arg("--port=0").env("TMPDIR", files.path()).stdout(Stdio::piped()).stderr(Stdio::null());
        let mut process = command.kill_on_drop(true).spawn().expect("chromedriver is installed");
        let mut lines = BufReader::new(process.stdout.take().unwrap()).lines();
        while let Some(line) = lines.next_line().await.unwrap() {
            if let Some((_, port)) = line.split_once("successfully on port ") {
                return (process, port.trim_end_matches('.').parse().unwrap());
            }
            printed.push(line);
        }
    }
    panic!("chromedriver doesn't start: {printed:#?}")
}

impl Browser {
    /// Opens a page.
    pub(super) async fn open(gateway: &Http, page: &str) -> Self {
        Self::at(&format!("http://{}{page}", gateway.address)).await
    }

    /// As [`Browser::open`], for a URL. All names below `test` lead to 127.0.0.1.
    pub(super) async fn at(url: &str) -> Self {
        let files = tempfile::tempdir().unwrap();
        let (process, port) = start_driver(&files).await;
        let driver = Http::new(([127, 0, 0, 1], port).into());
        let wanted = json!({
            "acceptInsecureCerts": true,
            "goog:chromeOptions": {"args": ARGUMENTS},
            "goog:loggingPrefs": {"browser": "WARNING"},
            "timeouts": {"script": PATIENCE.as_secs() * 1000},
        });
        let session = driver.post("/session", json!({"capabilities": {"alwaysMatch": wanted}})).await;
        let session = session.ok();
        let session = format!("/session/{}", session["value"]["sessionId"].as_str().unwrap());
        let browser = Browser { driver, session, _process: process, _files: files };
        browser.load(url).await;
        browser
    }

    pub(super) async fn load(&self, url: &str) {
        self.post("url", json!({"url": url})).await;
    }

    pub(super) async fn reload(&self) {
        self.post("refresh", json!({})).await;
    }

    async fn post(&self, command: &str, body: Value) -> Value {
        self.driver.post(&format!("{}/{command}", self.session), body).await.ok()["value"].take()
    }

    /// Runs the body of an async function in the page.
    pub(super) async fn run(&self, body: &str) -> Value {
        let script = format!("{PRELUDE} return (async () => {{ {body} }})();");
        self.post("execute/sync", json!({"script": script, "args": []})).await
    }

    /// Waits until an expression is true. The page may load again meanwhile.
    pub(super) async fn until(&self, expression: &str) {
        let give_up = Instant::now() + PATIENCE;
        let script = json!({"script": format!("{PRELUDE} return Boolean({expression});"), "args": []});
        while self.driver.post(&format!("{}/execute/sync", self.session), &script).await.json["value"] != true
        {
            if Instant::now() > give_up {
                let page = self.run("return document.body.innerText").await;
                panic!("never true: {expression}\npage: {page}\nconsole: {:?}", self.errors().await);
            }
            sleep(Duration::from_millis(50)).await;
        }
    }

    pub(super) async fn shows(&self, text: &str) {
        self.until(&format!("shows({})", json!(text))).await;
    }

    /// Changes the page of the dashboard.
    pub(super) async fn go(&self, place: &str) {
        self.run(&format!("location.hash = {}; await frame(); await frame();", json!(place))).await;
    }

    /// Sets the width of the page in pixels. A window could not become as narrow as a phone.
    pub(super) async fn set_width(&self, width: u32) {
        let size = json!({"width": width, "height": 900, "deviceScaleFactor": 1, "mobile": false});
        self.post("goog/cdp/execute", json!({"cmd": "Emulation.setDeviceMetricsOverride", "params": size}))
            .await;
    }

    /// Clicks an element with the mouse, as soon as it exists.
    pub(super) async fn click(&self, css: &str) {
        self.until(&format!("$({})", json!(css))).await;
        let found = self.post("element", json!({"using": "css selector", "value": css})).await;
        let id = found.as_object().unwrap().values().next().unwrap().as_str().unwrap();
        self.post(&format!("element/{id}/click"), json!({})).await;
    }

    /// Replaces the text of a field in the open dialog.
    pub(super) async fn fill(&self, label: &str, text: &str) {
        let field = format!("$({})", json!(format!("dialog [aria-label='{label}']")));
        self.until(&field).await;
        self.run(&format!("{field}.select()")).await;
        self.post("goog/cdp/execute", json!({"cmd": "Input.insertText", "params": {"text": text}})).await;
    }

    /// Replaces the text of a field by pressing keys.
    pub(super) async fn type_into(&self, css: &str, keys: &str) {
        self.click(css).await;
        self.run("document.activeElement.select()").await;
        self.press(keys).await;
    }

    /// Clicks the button with this text, once no dialog covers it.
    pub(super) async fn choose(&self, label: &str) {
        let button = format!("all('button').find((button) => button.textContent === {})", json!(label));
        self.until(&format!("!$('dialog') && {button}")).await;
        self.run(&format!("{button}.click()")).await;
    }

    /// Confirms the open dialog, and waits until the page shows the result.
    pub(super) async fn confirm(&self, result: &str) {
        self.click("dialog .tools button:last-child").await;
        self.shows(result).await;
    }

    pub(super) async fn press(&self, keys: &str) {
        let stroke = |key: char| ["keyDown", "keyUp"].map(|kind| json!({"type": kind, "value": key}));
        let strokes = Vec::from_iter(keys.chars().flat_map(stroke));
        self.post("actions", json!({"actions": [{"type": "key", "id": "keyboard", "actions": strokes}]}))
            .await;
    }

    /// Presses the tab key until an element has the focus.
    pub(super) async fn tab_to(&self, css: &str) {
        self.until(&format!("$({})", json!(css))).await;
        for _ in 0..40 {
            self.press(TAB).await;
            if self.run(&format!("return document.activeElement.matches({})", json!(css))).await == true {
                return;
            }
        }
        panic!("the tab key does not reach {css}");
    }

    async fn errors(&self) -> Vec<Value> {
        serde_json::from_value(self.post("se/log", json!({"type": "browser"})).await).unwrap()
    }

    /// Checks that the console has no error but responses with these statuses, and ends the browser.
    pub(super) async fn close(self, statuses: &[u16]) {
        let mut errors = self.errors().await;
        errors.retain(|error| {
            let has = |status| error["message"].to_string().contains(&format!("with a status of {status}"));
            // Over plain HTTP beyond loopback, a browser notes that it ignores this header.
            let is_note =
                error["message"].to_string().contains("Cross-Origin-Opener-Policy header has been ignored");
            !is_note && !statuses.iter().any(has)
        });
        self.quit().await;
        assert!(errors.is_empty(), "{errors:#?}");
    }

    pub(super) async fn quit(self) {
        self.driver.delete(&self.session).await.ok();
    }
}
