//! The `table` output format: ASCII tables with right-aligned numbers and uppercase headings.

use eyrie_api::etcdserverpb::{HashKvResponse, MemberListResponse, StatusResponse};

use super::{Columns, Health, Printer, rows};
use crate::exit::CommandResult;
use crate::screen;

/// Printer of the `table` format.
pub(super) struct Table {
    pub(super) columns: Columns,
}

impl Printer for Table {
    fn format(&self) -> &'static str {
        "table"
    }

    fn member_list(&self, reply: &MemberListResponse) -> CommandResult {
        show(&rows::MEMBER_HEAD, &rows::members(reply))
    }

    fn health(&self, healths: &[Health]) -> CommandResult {
        show(&rows::HEALTH_HEAD, &rows::healths(healths))
    }

    fn status(&self, statuses: &[(String, StatusResponse)]) -> CommandResult {
        let (head, rows) = self.columns.select(&rows::STATUS_HEAD, rows::statuses(statuses));
        show(&head, &rows)
    }

    fn hash_kv(&self, hashes: &[(String, HashKvResponse)]) -> CommandResult {
        let (head, rows) = self.columns.select(&rows::HASH_HEAD, rows::hashes(hashes));
        show(&head, &rows)
    }
}

/// Prints a table. On a terminal that is too narrow for it, each row becomes a list.
pub(super) fn show(head: &[&str], rows: &[Vec<String>]) -> CommandResult {
    screen::out(fitted(head, rows, screen::width()));
    Ok(())
}

fn fitted(head: &[&str], rows: &[Vec<String>], width: Option<usize>) -> String {
    let table = draw(head, rows);
    if width.is_none_or(|width| table.find('\n') <= Some(width)) {
        return table;
    }
    let longest = head.iter().map(|title| title.len()).max().unwrap_or(0);
    let line = |(title, cell): (&&str, &String)| format!("{:longest$}  {cell}\n", title.to_uppercase());
    rows.iter().map(|row| head.iter().zip(row).map(line).collect()).collect::<Vec<String>>().join("\n")
}

/// Formats a table.
fn draw(head: &[&str], rows: &[Vec<String>]) -> String {
    let width = |text: &str| text.chars().count();
    let widths: Vec<usize> = (0..head.len())
        .map(|column| rows.iter().map(|row| width(&row[column])).chain([width(head[column])]).max().unwrap_or(0))
        .collect();
    let mut rule: String = widths.iter().map(|width| format!("+{}", "-".repeat(width + 2))).collect();
    rule.push_str("+\n");
    let mut drawn = rule.clone();
    for (title, width) in head.iter().zip(&widths) {
        let spare = width - title.chars().count();
        // An odd space goes to the right.
        let left = spare / 2;
        drawn.push_str(&format!("| {}{}{} ", " ".repeat(left), title.to_uppercase(), " ".repeat(spare - left)));
    }
    drawn.push_str("|\n");
    drawn.push_str(&rule);
    for row in rows {
        for (cell, width) in row.iter().zip(&widths) {
            drawn.push_str(&format!("| {cell:>width$} "));
        }
        drawn.push_str("|\n");
    }
    if !rows.is_empty() {
        drawn.push_str(&rule);
    }
    drawn
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_become_lists_only_on_a_narrow_terminal() {
        let head = ["id", "name"];
        let rows = [vec!["1".into(), "a".into()], vec!["2".into(), "b".into()]];
        assert_eq!(fitted(&head, &rows, Some(12)), "ID    1\nNAME  a\n\nID    2\nNAME  b\n");
        assert_eq!([None, Some(13)].map(|width| fitted(&head, &rows, width)), [(); 2].map(|()| draw(&head, &rows)));
    }

    #[test]
    fn a_table_is_drawn_as_operators_know_it() {
        let drawn = draw(
            &["endpoint", "health", "took", "error"],
            &[vec!["127.0.0.1:23710".into(), "true".into(), "3.081356ms".into(), String::new()]],
        );
        assert_eq!(
            drawn,
            "\
+-----------------+--------+------------+-------+
|    ENDPOINT     | HEALTH |    TOOK    | ERROR |
+-----------------+--------+------------+-------+
| 127.0.0.1:23710 |   true | 3.081356ms |       |
+-----------------+--------+------------+-------+
"
        );
    }
}
