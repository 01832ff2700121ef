//! The completion scripts for shells.

use clap::ValueEnum;
use gantry_framework::program::GANTRY;

/// The shells for which completion scripts exist.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Shell {
    /// Bash.
    Bash,
    /// Fish.
    Fish,
    /// Zsh.
    Zsh,
}

/// Returns the completion script for the programs in `names`. The script passes the words up to the
/// cursor to `gantry complete`, and the shell filters the candidates.
pub(crate) fn completion_script(shell: Shell, names: &[&str]) -> String {
    let programs = names.join(" ");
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
complete -o default -F _gantry {programs}
"#
        ),
        Shell::Zsh => format!(
            r#"#compdef {programs}
_gantry() {{
    local -a found
    found=("${{(@f)$({GANTRY} complete -- "${{(@)words[1,CURRENT]}}" 2>/dev/null)}}")
    if (( ${{#found[1]}} )); then compadd -a found; else _files; fi
}}
# In a directory of fpath, this file is the function, called for the first time.
if [[ $funcstack[1] == _gantry ]]; then _gantry "$@"; else compdef _gantry {programs}; fi
"#
        ),
        // Fall back to file names only if there are no candidates, like the other two scripts.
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
            let registrations = names
                .iter()
                .map(|name| format!("complete -c {name} -f -a '(__gantry_complete)'\n"));
            std::iter::once(function).chain(registrations).collect()
        }
    }
}
