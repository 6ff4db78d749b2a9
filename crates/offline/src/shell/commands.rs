//! The commands of the metadata shell.

use millrace_command_support::output::Output;
use serde_json::json;

use super::tree::{Node, join};

/// Name, arguments and purpose.
const COMMANDS: [(&str, &str, &str); 10] = [
    ("cat", "PATH...", "Print files."),
    ("cd", "[PATH]", "Change the working directory."),
    ("exit", "", "Leave the shell."),
    ("find", "[PATH...]", "List all paths below a directory."),
    ("help", "", "List the commands."),
    ("history", "[COUNT]", "List the last commands."),
    ("ls", "[PATH...]", "List directories."),
    ("man", "COMMAND", "Describe a command."),
    ("pwd", "", "Print the working directory."),
    ("tree", "PATH...", "Print all files below a directory."),
];

pub struct Session {
    root: Node,
    working_directory: String,
    history: Vec<String>,
    output: Output,
    /// Whether more commands may follow a mistake.
    is_interactive: bool,
}

impl Session {
    pub fn new(root: Node, output: Output) -> Session {
        let working_directory = "/".to_owned();
        Session { root, working_directory, history: Vec::new(), output, is_interactive: true }
    }

    /// The session for the one command of a command line, whose mistake is a failure.
    pub fn for_one_command(self) -> Session {
        Session { is_interactive: false, ..self }
    }

    pub fn run(&mut self, arguments: &[String]) {
        let Some((command, operands)) = arguments.split_first() else { return };
        self.history.push(arguments.join(" "));
        let here = [".".to_owned()];
        let paths = if operands.is_empty() { &here } else { operands };
        match (command.as_str(), operands) {
            ("cat" | "tree" | "man", []) => self.complain("too few arguments"),
            ("cat" | "tree", _) => paths.iter().for_each(|path| self.show(command, path)),
            ("find", _) => paths.iter().for_each(|path| self.find(path)),
            ("ls", _) => self.list(paths),
            ("cd", []) => self.change_directory("/"),
            ("cd", [path]) => self.change_directory(path),
            ("pwd", []) => {
                self.output.print(&self.working_directory, &json!(self.working_directory))
            }
            ("history", []) => self.print_history(usize::MAX),
            ("history", [count]) if let Ok(count) = count.parse() => self.print_history(count),
            ("help", _) => COMMANDS.iter().for_each(|command| self.explain(command.0)),
            ("man", [name]) => self.explain(name),
            (name, _) => self.explain(name),
        }
    }

    fn explain(&self, name: &str) {
        match COMMANDS.iter().find(|command| command.0 == name) {
            Some((name, arguments, purpose)) => {
                self.output.note(format!("{name:8}{arguments:11}{purpose}"));
            }
            None => self.complain(&format!(
                "invalid choice: '{name}'. Type help to get a list of commands."
            )),
        }
    }

    fn complain(&self, mistake: &str) {
        if self.is_interactive {
            self.output.note(mistake)
        } else {
            self.output.fail_later("", mistake)
        }
    }

    /// Prints `missing` if the pattern names nothing.
    fn select(&self, command: &str, pattern: &str, missing: &str) -> Vec<(String, &Node)> {
        let found = self.root.select(&self.working_directory, pattern);
        if found.is_empty() {
            self.complain(&format!("{command}: {pattern}: {missing}."));
        }
        found
    }

    fn show(&self, command: &str, pattern: &str) {
        for (path, node) in self.select(command, pattern, "No such file or directory") {
            if command == "cat" && node.file.is_none() {
                self.complain(&format!("cat: {pattern}: Is a directory"));
            } else if self.output.is_json() {
                self.output.json(&json!({"path": path, "content": node.to_json()}));
            } else {
                print_tree(node, "");
            }
        }
    }

    fn find(&self, pattern: &str) {
        for (path, node) in self.select("find", pattern, "no such file or directory") {
            self.print_paths(if self.output.is_json() { &path } else { pattern }, node);
        }
    }

    fn print_paths(&self, path: &str, node: &Node) {
        self.output.print(path, &json!({"path": path}));
        for (name, child) in &node.children {
            self.print_paths(&join(path, name), child);
        }
    }

    fn list(&self, patterns: &[String]) {
        let select = |pattern: &String| self.select("ls", pattern, "no such file or directory");
        let mut found = Vec::from_iter(patterns.iter().flat_map(select));
        found.sort_by_key(|(_, node)| node.file.is_none());
        for (place, (path, node)) in found.iter().enumerate() {
            let name = path.rsplit('/').find(|name| !name.is_empty()).unwrap_or("/");
            if node.file.is_some() {
                self.output.print(name, &json!({"path": path}));
                continue;
            }
            let children = Vec::from_iter(node.children.keys());
            if found.len() > 1 && !children.is_empty() {
                self.output.line(format!("{}{name}:", if place == 0 { "" } else { "\n" }));
            }
            children.iter().for_each(|child| self.output.line(child));
            self.output.json(&json!({"path": path, "children": children}));
        }
    }

    fn change_directory(&mut self, pattern: &str) {
        let Some((path, node)) = self.select("cd", pattern, "no such directory").pop() else {
            return;
        };
        match node.file {
            Some(_) => self.complain(&format!("cd: {pattern}: not a directory.")),
            None => self.working_directory = path,
        }
    }

    fn print_history(&self, count: usize) {
        let first = self.history.len().saturating_sub(count);
        for (number, line) in self.history.iter().enumerate().skip(first) {
            self.output.print(format!("{number:5}  {line}"), &json!(line));
        }
    }
}

fn print_tree(node: &Node, indent: &str) {
    if let Some((text, _)) = &node.file {
        println!("{indent}{text}");
    }
    for (name, child) in &node.children {
        println!("{indent}{name}:");
        print_tree(child, &format!("{indent}  "));
    }
}
