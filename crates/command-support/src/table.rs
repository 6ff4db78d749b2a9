//! Tables in the layouts of Kafka's tools.

/// Rows of text below a header.
#[derive(Debug)]
pub struct Table {
    /// All rows; the first is the header.
    rows: Vec<Vec<String>>,
}

impl Table {
    /// A table with these columns and no rows.
    pub fn new(header: &[&str]) -> Table {
        Table { rows: vec![header.iter().map(ToString::to_string).collect()] }
    }

    /// Adds a row, with one cell for each column.
    pub fn row(&mut self, cells: impl IntoIterator<Item: ToString>) {
        self.rows.push(cells.into_iter().map(|cell| cell.to_string()).collect());
    }

    /// The table with each cell padded and followed by a tab (`ToolsUtils.prettyPrintTable`).
    pub fn tabbed(&self) -> String {
        self.lay_out(&[], "\t", "\t\n")
    }

    /// The table with cells padded to at least `min_widths` characters, and one space between them.
    pub fn spaced(&self, min_widths: &[usize]) -> String {
        self.lay_out(min_widths, " ", "\n")
    }

    fn lay_out(&self, min_widths: &[usize], separator: &str, line_end: &str) -> String {
        let length = |cell: &String| cell.chars().count();
        let width = |column| {
            let lengths = self.rows.iter().filter_map(|row| row.get(column)).map(length);
            lengths.chain(min_widths.get(column).copied()).max().unwrap_or(0)
        };
        let widths: Vec<usize> = (0..self.rows[0].len()).map(width).collect();
        let pad =
            |(cell, width): (&String, &usize)| cell.clone() + &" ".repeat(width - length(cell));
        let cells = self.rows.iter().map(|row| Vec::from_iter(row.iter().zip(&widths).map(pad)));
        cells.map(|cells| cells.join(separator) + line_end).collect()
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_column_is_as_wide_as_its_longest_cell() {
        let mut table = super::Table::new(&["A", "BB"]);
        table.row(["äää", "b"]);
        assert_eq!(table.tabbed(), "A  \tBB\t\näää\tb \t\n");
        assert_eq!(table.spaced(&[2, 3]), "A   BB \näää b  \n");
    }
}
