//! `mesh top`

mod view;

use std::io::{self, IsTerminal};
use std::path::Path;
use std::time::Duration;

use mesh_node::activity::Pool;
use mesh_node::control::{AskError, Subscription};
use ratatui::DefaultTerminal;
use ratatui::crossterm::event::{self, Event, KeyCode, KeyModifiers};
use tokio::sync::{mpsc, watch};

use self::view::View;
use super::pool_feed;
use super::runtime::{self, Termination};
use crate::args::JsonArgs;
use crate::error::CliError;
use crate::home;
use crate::node::unexpected_reply;
use crate::output::print_line;
use crate::views::timeline::{self, Build};

/// Number of this machine's latest builds that are shown.
const BUILDS_SHOWN: usize = 2;

/// Interval at which their logs are read.
const BUILDS_EVERY: Duration = Duration::from_secs(2);

/// Maximum time that a single snapshot waits for the reports of members.
const REPORTS_PATIENCE: Duration = Duration::from_secs(5);

/// Maximum time until the first snapshot.
const NODE_PATIENCE: Duration = Duration::from_secs(20);

pub(crate) fn run(args: &JsonArgs) -> Result<(), CliError> {
    let home = home::directory()?;
    let is_live =
        io::stdout().is_terminal() && std::env::var_os("TERM").is_some_and(|it| it != "dumb");
    runtime::start_without_threads()?.block_on(async {
        let subscription = pool_feed::subscribe(&home).await?;
        if is_live && !args.json {
            let termination = Termination::listen()?;
            let mut terminal = ratatui::try_init().map_err(CliError::io("the terminal"))?;
            let ended = show(&home, &mut terminal, &termination).await;
            // A terminal that is gone needs nothing.
            let _ = terminal.show_cursor().and(ratatui::try_restore());
            return ended.map_err(CliError::io("the terminal"));
        }
        let pool = complete_snapshot(subscription).await?;
        let builds = latest_builds(&home);
        if !args.json {
            return print_line(view::plain(&pool, &builds));
        }
        let mut json = pool_feed::with_saving(&home, serde_json::json!(pool));
        json["builds"] = serde_json::json!(builds);
        print_line(json)
    })
}

fn latest_builds(home: &Path) -> Vec<Build> {
    timeline::recent(home).take(BUILDS_SHOWN).collect()
}

/// Returns the first snapshot with the reports of all members, or the last one before they are late.
async fn complete_snapshot(mut subscription: Subscription) -> Result<Pool, CliError> {
    let parse = |json: &str| serde_json::from_str::<Pool>(json).map_err(|_| unexpected_reply());
    let first = tokio::time::timeout(NODE_PATIENCE, subscription.next()).await;
    let mut pool = parse(&first.ok().flatten().ok_or(AskError::Silent)?)?;
    let deadline = tokio::time::Instant::now() + REPORTS_PATIENCE;
    while !pool.complete
        && let Ok(Some(json)) = tokio::time::timeout_at(deadline, subscription.next()).await
    {
        pool = parse(&json)?;
    }
    Ok(pool)
}

/// Draws the pool until the user quits.
async fn show(
    home: &Path,
    terminal: &mut DefaultTerminal,
    termination: &Termination,
) -> io::Result<()> {
    let (sender, mut latest) = watch::channel(Err("waiting for this machine's node".to_owned()));
    let mut feed = std::pin::pin!(pool_feed::follow(home, |json| {
        let pool =
            json.and_then(|json| serde_json::from_str::<Pool>(&json).map_err(|it| it.to_string()));
        drop(sender.send_replace(pool));
    }));
    let (mut events, mut view) = (terminal_events()?, View::default());
    loop {
        view.show_builds(&latest_builds(home));
        let state = latest.borrow_and_update();
        terminal.draw(|frame| view.draw(&state, frame.area(), frame.buffer_mut()))?;
        drop(state);
        let key = tokio::select! {
            never = &mut feed => match never {},
            () = termination.requested() => return Ok(()),
            _ = latest.changed() => continue,
            () = tokio::time::sleep(BUILDS_EVERY) => continue,
            event = events.recv() => match event {
                Some(Event::Key(key)) => key,
                Some(_) => continue,
                None => return Ok(()),
            },
        };
        match key.code {
            KeyCode::Char('q') | KeyCode::Esc => return Ok(()),
            KeyCode::Char('c') if key.modifiers.contains(KeyModifiers::CONTROL) => return Ok(()),
            KeyCode::Up | KeyCode::Char('k') => view.scroll(-1),
            KeyCode::Down | KeyCode::Char('j') => view.scroll(1),
            KeyCode::PageUp => view.scroll(-view.page()),
            KeyCode::PageDown | KeyCode::Char(' ') => view.scroll(view.page()),
            KeyCode::Home => view.scroll(isize::MIN),
            KeyCode::End => view.scroll(isize::MAX),
            _ => {}
        }
    }
}

/// Returns the keys and changes of size. The channel closes when the terminal is gone.
fn terminal_events() -> io::Result<mpsc::Receiver<Event>> {
    let (sender, events) = mpsc::channel(16);
    std::thread::Builder::new().name("keys".to_owned()).spawn(move || {
        std::iter::from_fn(|| event::read().ok())
            .try_for_each(|event| sender.blocking_send(event).ok())
    })?;
    Ok(events)
}
