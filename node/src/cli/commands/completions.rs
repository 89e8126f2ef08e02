//! `pennon completions`: shell completion scripts.

use clap::{Args, Command};
use clap_complete::Shell;
use pennon_cli::failure::Failure;
use pennon_cli::output::terminal::Terminal;

#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  source <(pennon completions bash)     in ~/.bashrc
  source <(pennon completions zsh)      in ~/.zshrc, after compinit
  pennon completions fish > ~/.config/fish/completions/pennon.fish")]
pub(crate) struct CompletionsCommand {
    /// Shell to generate the script for
    shell: Shell,
}

impl CompletionsCommand {
    pub(crate) fn run(&self, mut root: Command, terminal: &Terminal) -> Result<(), Failure> {
        // Buffered, because `generate` panics on a write error such as a closed pipe.
        let mut script = Vec::new();
        clap_complete::generate(self.shell, &mut root, "pennon", &mut script);
        terminal.line(String::from_utf8_lossy(&script).trim_end())
    }
}
