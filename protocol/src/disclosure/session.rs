//! The variables in which terminals, shells, prompts, editors, desktops and logins keep their own state.

use super::matches;

/// Variables that lead to a service of the session. A program may do less without one.
const OF_SERVICES: &str =
    "DBUS_SESSION_BUS_ADDRESS DISPLAY SSH_AUTH_SOCK WAYLAND_DISPLAY XAUTHORITY";

/// Variables that describe a window or a login. A name that ends in `*` stands for all that begin with it.
const OF_WINDOWS: &str = "\
    ALACRITTY_* ATUIN_* BASH_IT* CHROME_DESKTOP CURSOR_TRACE_ID DESKTOP_SESSION DESKTOP_STARTUP_ID DIRENV_* FZF_* \
    GHOSTTY_* GIO_LAUNCHED_* GJS_DEBUG_* GNOME_* GPG_AGENT_INFO GPG_TTY HYPRLAND_* I3SOCK ICEAUTHORITY INSIDE_EMACS \
    INTELLIJ_* INVOCATION_ID ITERM_* JETBRAINS_* JOURNAL_STREAM KDE_* KITTY_* KONSOLE_* LC_TERMINAL* MANAGERPID MCFLY_* \
    MEMORY_PRESSURE_* MESH_FUNCTION_TOKEN MESH_TICKET MOTD_SHOWN NVIM* OLDPWD ORIGINAL_XDG_* P9K_* POSH_* PROMPT_COMMAND \
    PS1 PTYXIS_* SESSION_MANAGER SHELL_SESSION_* SHLVL SSH_AGENT_* SSH_CLIENT SSH_CONNECTION SSH_TTY STARSHIP_* STY \
    SWAYSOCK SYSTEMD_EXEC_PID TERMINAL_EMULATOR TERMINATOR_* TERM_PROGRAM* TERM_SESSION_ID TILIX_* TMUX* VIM_TERMINAL \
    VSCODE_* VTE_VERSION WARP_CLIENT_* WARP_IS_* WAVETERM_* WEZTERM_* WINDOWID WINDOWPATH WSL_INTEROP WT_PROFILE_ID \
    WT_SESSION XDG_ACTIVATION_TOKEN XDG_SEAT* XDG_SESSION_* XDG_VTNR XTERM_* ZED_* ZELLIJ* ZSH_* _ _P9K_* __MISE_*";

fn is_in(list: &str, name: &str) -> bool {
    list.split(' ').any(|pattern| matches(pattern, name))
}

/// Returns true for a variable that a program of the session sets for itself, so that its value differs between two
/// windows. Commands get it, but it counts only for those that name it.
pub fn is_of_session(name: &str) -> bool {
    is_in(OF_WINDOWS, name) || leads_to_service(name)
}

/// Returns true for a variable of the session whose presence counts for all commands.
pub fn leads_to_service(name: &str) -> bool {
    is_in(OF_SERVICES, name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn variables_that_change_results_are_not_of_the_session() {
        let names = "COLUMNS CURSOR_SIZE HOME LANG LINES PATH SSH_HOST TERM TZ WINDOW WT_LIMIT";
        assert_eq!(names.split(' ').find(|it| is_of_session(it)), None);
        assert!(["KITTY_PID", "SSH_AUTH_SOCK", "WT_SESSION"].into_iter().all(is_of_session));
    }
}
