//! Formats plain text as Markdown tables.

/// Returns a table. The first cell of each row is a name, which is shown as code.
pub(super) fn table<const N: usize>(heads: [&str; N], rows: impl IntoIterator<Item = [String; N]>) -> String {
    let mut text = format!("\n| {} |\n|{}\n", heads.join(" | "), "---|".repeat(N));
    for mut cells in rows {
        cells[0] = format!("`{}`", cells[0]);
        text += &format!("| {} |\n", cells.map(|cell| escaped(&cell).replace('|', "\\|")).join(" | "));
    }
    text
}

/// Escapes Markdown's special characters in plain text, leaving code in backticks unchanged. Also wraps flags
/// in backticks, so that a renderer can't turn `--` into a dash.
fn escaped(text: &str) -> String {
    let word = |word: &str| match word.trim_end_matches([',', '.', ';', ':', ')', ']']) {
        flag if flag.starts_with("--") => format!("`{flag}`{}", &word[flag.len()..]),
        _ => word.replace('\\', "\\\\").replace('*', "\\*").replace('<', "\\<"),
    };
    let parts = text.split('`').enumerate().map(|(position, part)| {
        let is_code = position % 2 == 1;
        if is_code { part.to_owned() } else { Vec::from_iter(part.split(' ').map(word)).join(" ") }
    });
    Vec::from_iter(parts).join("`")
}
