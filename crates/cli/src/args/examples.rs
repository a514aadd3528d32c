//! The examples of every command. The reference and the man pages show them with their output, and
//! `--help` shows only the command lines.

/// A session follows the line `== COMMAND`. Its command lines start with `$ `, and continue after a
/// backslash. All other lines are output.
const SESSIONS: &str = include_str!("examples.txt");

/// The terminal session for the command at `path`, which is its full name without `pi`.
pub(crate) fn session(path: &str) -> Option<&'static str> {
    let (_, rest) = SESSIONS.split_once(&format!("== {path}\n"))?;
    rest.split("\n== ").next().map(str::trim_end)
}

/// The command lines of [`session`], without their prompt. One may span several lines.
pub(crate) fn commands(path: &str) -> Vec<String> {
    let mut commands: Vec<String> = Vec::new();
    for line in session(path).unwrap_or_default().lines() {
        let unfinished = commands.last_mut().filter(|command| command.ends_with('\\'));
        if let Some(command) = unfinished {
            command.push('\n');
            command.push_str(line);
        } else if let Some(command) = line.strip_prefix("$ ") {
            commands.push(command.to_owned());
        }
    }
    commands
}
