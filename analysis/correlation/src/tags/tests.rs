//! Tests of parsing and exporting whole tables.

use super::*;

const OWNERS: &str = "service,team,valid_from\ncart,Büro,2026-11-01\nweb,front,\n";

fn parse(body: impl AsRef<[u8]>) -> Result<(TagTable, Vec<String>), String> {
    parse_table("owners", body.as_ref(), None, &DateOptions::default())
}

#[test]
fn spreadsheet_variants_give_the_same_table() {
    let expected = parse(OWNERS).unwrap().0;
    assert_eq!((expected.rows.len(), expected.rows[0].valid_from_ms), (2, 1_793_491_200_000));
    let tabs = OWNERS.replace(',', "\t");
    let mut variants: Vec<Vec<u8>> = vec![
        format!("\u{feff}{tabs}").encode_utf16().flat_map(u16::to_le_bytes).collect(),
        format!("\u{feff}{tabs}").encode_utf16().flat_map(u16::to_be_bytes).collect(),
    ];
    let texts = [
        format!("\u{feff}{}", OWNERS.replace(',', ";").replace('\n', "\r\n")),
        format!("sep=:\n{}", OWNERS.replace(',', ":")),
        OWNERS.replace('\n', "\r"),
        format!("Service, by owner\nEnvironment:,prod,\n,,\n\n{OWNERS}\n,,\nExported today\n"),
        format!("{OWNERS}{OWNERS}Total,2,\n"),
        ", Valid From ,,TEAM, Service Name,\n,,,front,web\n,01.11.2026,, Büro ,\"cart\",\n".to_owned(),
        r#"[{"service": "web", "tag_team": "front"},
            {"service": "cart", "tag_team": "Büro", "validFrom": 1793491200}]"#
            .to_owned(),
        r#"{"service": "web", "team": "front"}
           {"service": "cart", "team": "Büro", "valid_from": "2026-11-01"}"#
            .to_owned(),
    ];
    variants.extend(texts.map(String::into_bytes));
    for variant in variants {
        let table = parse(&variant).map(|(table, _)| table);
        assert_eq!(table.as_ref(), Ok(&expected), "{}", String::from_utf8_lossy(&variant));
    }
}

#[test]
fn other_encodings_must_be_declared() {
    let windows_1252: Vec<u8> = OWNERS.chars().map(|c| c as u8).collect();
    let utf16: Vec<u8> = OWNERS.encode_utf16().flat_map(u16::to_be_bytes).collect();
    for (body, charset, cause) in [
        (windows_1252, "windows-1252", "line 2 is not valid UTF-8"),
        (utf16, "UTF-16BE", "line 1 contains a zero byte"),
    ] {
        assert_eq!(parse_table("owners", &body, Some(charset), &DateOptions::default()), parse(OWNERS));

        let error = parse(&body).unwrap_err();
        assert!(error.starts_with(cause) && error.contains("charset="), "{error}");
    }
}

#[test]
fn skipped_rows_are_reported_with_their_lines() {
    let (table, warnings) =
        parse("Owners\r\n\r\nservice,team\r\ntotal-price,a\r\n\r\nGrand Total,1\r\n").unwrap();
    assert_eq!(table.rows.len(), 1);
    assert_eq!(warnings.len(), 2);
    assert!(warnings[0].starts_with("line 6: skipped as a totals row"), "{warnings:?}");
    assert!(warnings[1].starts_with("line 1: skipped"), "{warnings:?}");
}

#[test]
fn invalid_files_are_rejected_with_the_cause() {
    let long_value = format!("service,team\na,{}", "x".repeat(1025));
    for (body, expected) in [
        ("", "found no header"),
        ("name,team\na,b", "found no header"),
        ("// Owners\n# by service\n[{\"service\": \"a\", \"team\": \"b\"}]", "does not allow comments"),
        ("/* Owners\n */ {\"service\": \"a\", \"team\": \"b\"}", "does not allow comments"),
        ("service,team", "no rows"),
        ("service,valid_to\na,2026-01-01", "at least one tag column"),
        ("service,Team,team\na,b,c", "both mean team"),
        ("service,team\na,b\na,c", "lines 2 and 3 have the key \"a\" and overlapping"),
        ("service,team,valid_to\na,b,01/02/2026", "line 2: valid_to \"01/02/2026\" is ambiguous"),
        ("service,team,valid_from,valid_to\na,b,2026-01-01,2026-01-01", "must be before"),
        ("service,team\n,b", "line 2: the key is empty"),
        ("service,team\na,b,c", "column 3, which has no header"),
        ("service,team\na,b\nc,\"d\ne,f", "line 3: a quoted cell has no closing quote"),
        ("service,team\na,#N/A", "spreadsheet error #N/A"),
        ("Environment,prod\nservice,team\na,b", "line 2 looks like a second header"),
        ("PK\u{3}\u{4}", "save the sheet as CSV"),
        (long_value.as_str(), "exceeds the limit of 1024"),
        (r#"[{"service": "a", "team": ["b"]}]"#, "row 1: field \"team\" must be"),
        (r#"{"service": "a"}"#, "at least one tag column"),
        (r#"[{"service": "a", "team": "b"}, 1]"#, "expected an array of objects"),
    ] {
        let error = parse(body).unwrap_err();
        assert!(error.contains(expected), "{body}: {error}");
    }
}

#[test]
fn export_round_trips_and_contains_no_formula() {
    let body = r##"[
        {"service": "total", "tag_version": "=HYPERLINK(\"x\")", "note": "'a", "valid_to": "2026-11-01"},
        {"service": "node", "tag_version": "-1", "note": "é,\r\n;"},
        {"service": "@a", "tag_version": "#N/A", "note": "=\"1\""}]"##;
    let (table, _) = parse(body).unwrap();
    assert_eq!(table.tags, ["note", "version"]);
    fuzz_tag_table(body.as_bytes());
    let exported = csv_format::write_csv(&table).unwrap();
    for record in csv::Reader::from_reader(exported.as_slice()).records() {
        assert!(record.unwrap().iter().all(|cell| !cell.starts_with(['=', '+', '-', '@'])));
    }
}

#[test]
fn a_tag_belongs_to_one_table() {
    let (table, _) = parse(OWNERS).unwrap();
    assert_eq!(check_other_tables(&table, &[Arc::new(table.clone())]), Ok(()));
    let other = Arc::new(TagTable { name: "teams".to_owned(), ..table.clone() });
    assert!(check_other_tables(&table, &[other]).unwrap_err().contains("defined by table \"teams\""));
}
