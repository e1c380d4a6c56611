//! Shell completion scripts, generated from the command tree.

use super::command::{Command, CommandPath};

/// The script for a shell; `None` if the shell is not supported.
pub(super) fn script<R>(root: &'static Command<R>, shell: &str) -> Option<String> {
    let program = root.name;
    match shell {
        "bash" => Some(bash(root)),
        "zsh" => Some(format!("#compdef {program}\nautoload -U +X bashcompinit && bashcompinit\n{}", bash(root))),
        "fish" => Some(fish(root)),
        "powershell" => Some(powershell(root)),
        _ => None,
    }
}

/// The paths of all listed commands, by name.
fn paths<R>(root: &'static Command<R>) -> Vec<CommandPath<R>> {
    let mut paths = Vec::new();
    let mut open = vec![CommandPath::root(root)];
    while let Some(path) = open.pop() {
        open.extend(path.command().listed().map(|child| path.child(child)));
        paths.push(path);
    }
    paths.sort_by_key(CommandPath::names_below_root);
    paths
}

/// The subcommands and flags that can follow a command.
fn candidates<R>(path: &CommandPath<R>) -> Vec<String> {
    let children = path.command().listed().map(|child| child.name.to_owned());
    let flags = path.flags().into_iter().filter(|flag| !flag.hidden).map(|flag| format!("--{}", flag.name));
    children.chain(flags).collect()
}

fn bash<R>(root: &'static Command<R>) -> String {
    let program = root.name;
    let mut script = format!(
        "_{program}() {{\n    local word path=\"\" candidates\n    for word in \"${{COMP_WORDS[@]:1:COMP_CWORD-1}}\"; do\n        \
         case \"$word\" in\n            -*) ;;\n            *) path=\"${{path:+$path }}$word\" ;;\n        esac\n    done\n    \
         case \"$path\" in\n"
    );
    for path in paths(root) {
        // A command without subcommands may be followed by arguments.
        let arguments = if path.is_root() || !path.command().children.is_empty() { "" } else { "*" };
        let next = candidates(&path);
        let pattern = format!("\"{}\"{arguments}", path.names_below_root());
        script.push_str(&format!("        {pattern}) candidates=\"{}\" ;;\n", next.join(" ")));
    }
    script.push_str(&format!(
        "        *) candidates=\"\" ;;\n    esac\n    COMPREPLY=($(compgen -W \"$candidates\" -- \"${{COMP_WORDS[COMP_CWORD]}}\"))\n}}\n\
         complete -o default -F _{program} {program}\n"
    ));
    script
}

fn fish<R>(root: &'static Command<R>) -> String {
    let program = root.name;
    let quoted = |text: &str| text.replace('\\', "\\\\").replace('\'', "\\'");
    let mut script = String::new();
    for path in paths(root) {
        let command = path.command();
        let condition = path.names_below_root();
        let others: Vec<&str> = command.listed().map(|child| child.name).collect();
        let when = if path.is_root() {
            "__fish_use_subcommand".to_owned()
        } else {
            format!("__fish_seen_subcommand_from {condition}; and not __fish_seen_subcommand_from {}", others.join(" "))
        };
        for child in command.listed() {
            let about = quoted(child.short);
            script.push_str(&format!("complete -c {program} -f -n '{when}' -a '{}' -d '{about}'\n", child.name));
        }
        let when = match path.is_root() {
            true => String::new(),
            false => format!(" -n '__fish_seen_subcommand_from {}'", command.name),
        };
        for flag in command.own_flags().filter(|flag| !flag.hidden) {
            let about = quoted(flag.usage);
            script.push_str(&format!("complete -c {program}{when} -l '{}' -d '{about}'\n", flag.name));
        }
    }
    script
}

fn powershell<R>(root: &'static Command<R>) -> String {
    let program = root.name;
    let mut script = format!(
        "Register-ArgumentCompleter -Native -CommandName '{program}' -ScriptBlock {{\n    \
         param($wordToComplete, $commandAst, $cursorPosition)\n    $candidates = @{{\n"
    );
    for path in paths(root) {
        let next: Vec<String> = candidates(&path).iter().map(|word| format!("'{word}'")).collect();
        script.push_str(&format!("        '{}' = @({})\n", path.names_below_root(), next.join(", ")));
    }
    script.push_str(
        r#"    }
    $path = ''
    foreach ($element in @($commandAst.CommandElements | Select-Object -Skip 1)) {
        $word = $element.ToString()
        if ($word -eq $wordToComplete) { break }
        $longer = "$path $word".Trim()
        if ($candidates.ContainsKey($longer)) { $path = $longer }
    }
    $candidates[$path] | Where-Object { $_ -like "$wordToComplete*" } | ForEach-Object {
        [System.Management.Automation.CompletionResult]::new($_, $_, 'ParameterValue', $_)
    }
}
"#,
    );
    script
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tree::ETCDCTL;

    #[test]
    fn every_shell_gets_all_commands() {
        for (shell, line) in [
            ("bash", "        \"member list\"*) candidates=\"--consistency --help --endpoints "),
            ("zsh", "#compdef etcdctl\n"),
            ("fish", "complete -c etcdctl -f -n '__fish_use_subcommand' -a 'options' "),
            ("powershell", "        'member list' = @('--consistency', '--help', '--endpoints', "),
        ] {
            let script = script(ETCDCTL.root, shell).unwrap();
            assert!(script.contains(line), "{shell}:\n{script}");
        }
        assert_eq!(script(ETCDCTL.root, "cmd"), None);
    }
}
