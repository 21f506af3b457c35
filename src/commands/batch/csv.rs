//! `kagero batch csv`: results for a spreadsheet (RFC 4180).

use std::path::PathBuf;

use kagero_client::output::print;

use crate::results;

pub fn print_runs(runs: &[PathBuf], has_usage: bool) -> anyhow::Result<()> {
    let mut rows = Vec::new();
    for (position, run) in runs.iter().enumerate() {
        results::read(run, &mut |record| {
            let mut cells = vec![
                text_cell(&run.to_string_lossy()),
                text_cell(&record.case),
                record.score.map_or_default(|score| score.to_string()),
                record.seconds.to_string(),
                record.exit.map_or_default(|code| code.to_string()),
                text_cell(&record.node),
                text_cell(&record.error.unwrap_or_default()),
            ];
            if has_usage {
                let usage = record.usage;
                let bytes = usage.memory_bytes.map(|bytes| bytes as f64);
                let figures = [usage.cpu_seconds, bytes, usage.waited_seconds];
                cells.extend(figures.map(|one| one.map_or_default(|one| one.to_string())));
            }
            // Shorter names first, so that numbers are in order.
            rows.push((position, record.case.len(), cells.join(",") + "\r\n"));
            Ok(())
        })?;
    }
    rows.sort_unstable();
    let more = if has_usage {
        ",cpuSeconds,memoryBytes,waitedSeconds"
    } else {
        ""
    };
    print(format_args!(
        "run,case,score,seconds,exit,node,error{more}\r\n"
    ));
    print(rows.into_iter().map(|(.., row)| row).collect::<String>());
    Ok(())
}

fn text_cell(text: &str) -> String {
    // A spreadsheet would take these for the start of a formula.
    let guard = if text.starts_with(['=', '+', '-', '@', '\t', '\r']) {
        "'"
    } else {
        ""
    };
    if text.contains([',', ';', '"', '\t', '\r', '\n']) {
        format!("\"{guard}{}\"", text.replace('"', "\"\""))
    } else {
        format!("{guard}{text}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_stays_text_in_one_cell() {
        assert_eq!(text_cell("0001.txt"), "0001.txt");
        assert_eq!(text_cell("=1+1"), "'=1+1");
        assert_eq!(text_cell("@a,\"b\"\n"), "\"'@a,\"\"b\"\"\n\"");
    }
}
