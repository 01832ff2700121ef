//! `gantry completion`

use clap::ValueEnum;
use clap::builder::PossibleValuesParser;
use gantry_framework::context::Context;
use gantry_framework::error::CommandError;
use gantry_framework::program::{GANTRY, Program};
use serde_json::json;

/// The shells that there are scripts for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Shell {
    /// Bash.
    Bash,
    /// Fish.
    Fish,
    /// Zsh.
    Zsh,
}

/// Print the completion script for a shell
///
/// The script calls this program at each Tab, so it knows the current names of instances, nodes and
/// jobs. It completes all command names of this program, or only one of them.
///
/// Example: gantry completion bash --program gnt-instance
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Name of the shell
    #[arg(value_enum)]
    shell: Shell,
    /// Only complete the commands under this name
    #[arg(
        long,
        value_name = "NAME",
        value_parser = PossibleValuesParser::new(Program::ALL.map(Program::name))
    )]
    program: Option<String>,
}

pub(crate) fn run(ctx: &mut Context<'_>, args: &Args) -> Result<(), CommandError> {
    let names = match &args.program {
        Some(name) => vec![name.as_str()],
        None => Program::ALL.map(Program::name).to_vec(),
    };
    let script = script(args.shell, &names);
    if ctx.json() {
        let shell = args.shell.to_possible_value().map(|value| value.get_name().to_owned());
        ctx.set_document(json!({"shell": shell, "script": script}));
        return Ok(());
    }
    ctx.print(&script)
}

/// Each shell hands over the words up to the cursor, and sorts out what fits by itself.
pub(crate) fn script(shell: Shell, names: &[&str]) -> String {
    let all = names.join(" ");
    match shell {
        Shell::Bash => format!(
            r#"_gantry() {{
    local IFS=$'\n' words=() word glue= cut
    # Bash splits words at : and =, and replaces only the last part.
    for word in "${{COMP_WORDS[@]:0:COMP_CWORD+1}}"; do
        if [[ $glue || $word == [:=] ]]; then words[-1]+=$word; else words+=("$word"); fi
        [[ $word == [:=] ]] && glue=yes || glue=
    done
    cut=${{words[-1]%"${{words[-1]##*[:=]}}"}}
    COMPREPLY=($({GANTRY} complete -- "${{words[@]}}" 2>/dev/null))
    COMPREPLY=("${{COMPREPLY[@]#"$cut"}}")
    if [[ ${{COMPREPLY-}} == *[:=] ]]; then compopt -o nospace 2>/dev/null; fi
}}
complete -o default -F _gantry {all}
"#
        ),
        Shell::Zsh => format!(
            r#"#compdef {all}
_gantry() {{
    local -a found
    found=("${{(@f)$({GANTRY} complete -- "${{(@)words[1,CURRENT]}}" 2>/dev/null)}}")
    if (( ${{#found[1]}} )); then compadd -a found; else _files; fi
}}
# In a directory of fpath, this file is the function, called for the first time.
if [[ $funcstack[1] == _gantry ]]; then _gantry "$@"; else compdef _gantry {all}; fi
"#
        ),
        // Files only where nothing else can stand, as the other two do by themselves.
        Shell::Fish => {
            let function = format!(
                r#"function __gantry_complete
    set -l found ({GANTRY} complete -- (commandline -opc) (commandline -ct) 2>/dev/null)
    if test (count $found) -gt 0
        printf '%s\n' $found
    else
        __fish_complete_path (commandline -ct)
    end
end
"#
            );
            let uses = names
                .iter()
                .map(|name| format!("complete -c {name} -f -a '(__gantry_complete)'\n"));
            std::iter::once(function).chain(uses).collect()
        }
    }
}
