//! Tests of source links, with recorded and synthetic stack traces.

use std::path::Path;

use proptest::prelude::*;
use tricord_model::protobuf::put;

use super::*;

const REPOSITORY: &str = "https://github.com/acme/shop";
const BLOB: &str = "https://github.com/acme/shop/blob/0a1b2c3/";

fn encode_attributes(field: u32, attributes: &[(&str, &str)]) -> Vec<u8> {
    let mut message = Vec::new();
    for (key, text) in attributes {
        let (mut pair, mut value) = (Vec::new(), Vec::new());
        put::bytes(1, text.as_bytes(), &mut value);
        put::bytes(1, key.as_bytes(), &mut pair);
        put::bytes(2, &value, &mut pair);
        put::bytes(field, &pair, &mut message);
    }
    message
}

fn link_with(span: &[(&str, &str)], overrides: &[SourceLinkOverride]) -> Vec<SourceLink> {
    let resource = [
        ("service.name", "cart"),
        ("service.version", "v1"),
        ("vcs.ref.head.revision", "0a1b2c3"),
        ("vcs.repository.url.full", REPOSITORY),
    ];
    let resource = encode_attributes(RESOURCE_ATTRIBUTES, &resource);
    link_span(&resource, &encode_attributes(SPAN_ATTRIBUTES, span), overrides)
}

fn link_stack_trace(text: &str) -> Vec<SourceLink> {
    link_with(&[("code.stacktrace", text)], &[])
}

/// Formats each link as its function, followed by the part of its URL after `BLOB`.
fn describe(links: &[SourceLink]) -> Vec<String> {
    links.iter().map(|link| format!("{} {}", link.function, link.url.trim_start_matches(BLOB))).collect()
}

#[track_caller]
fn check(stack_trace: &str, expected: &[&str]) {
    assert_eq!(describe(&link_stack_trace(stack_trace)), expected);
}

#[test]
fn output_of_real_runtimes_links_to_the_lines_that_failed() {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("fixtures/stack_traces");
    let read = |name: &str| std::fs::read_to_string(directory.join(name)).unwrap();
    for (output, program, root, function) in [
        ("dotnet.txt", "Cart.cs", "", "Shop.Cart.Parse"),
        ("go.txt", "cart.go", "", "main.parse"),
        ("java.txt", "shop/Cart.java", "src/main/java/", "shop.Cart.parse"),
        ("node.txt", "cart.js", "", "parse"),
        ("python.txt", "cart.py", "", "parse"),
        ("rust.txt", "cart.rs", "", "cart::parse"),
    ] {
        let (links, source) = (link_stack_trace(&read(output)), read(&output.replace('.', "-program.")));
        assert_eq!(links.len(), source.matches(" frame ").count(), "{links:?}");
        assert_eq!(links[0].function, function);
        for (index, link) in links.iter().enumerate() {
            let line = source.lines().nth(link.line as usize - 1).unwrap();
            assert!(line.ends_with(&format!(" frame {}", index + 1)), "{link:?}: {line}");
            assert_eq!(link.url, format!("{BLOB}{root}{program}#L{}", link.line));
        }
    }
}

#[test]
fn skips_the_runtime_frames_of_go_and_dotnet() {
    check(
        "goroutine 1 [running]:\npanic({0x1, 0x2})\n\t/usr/local/go/src/runtime/panic.go:770 +0x132\n\
         main.(*Cart).add(...)\n\t/app/cart.go:42\nnet/http.serve(0x1)\n\tnet/http/server.go:9 +0x1d\n\
         created by main.main in goroutine 1\n\tgithub.com/acme/shop/cmd/main.go:7 +0x1d\n\n\
         goroutine 2 [select]:\nmain.idle()\n\t/app/idle.go:3 +0x1",
        &["main.(*Cart).add cart.go#L42", "main.main cmd/main.go#L7"],
    );
    check(
        "System.FormatException: invalid\r\n   at System.Int32.Parse(String s) in /_/src/Int32.cs:line 5\r\n   \
         at Shop.Cart.Add(Int32 id) in /src/Shop/Cart.cs:line 42\r\n   at Shop.Program.Main()",
        &["Shop.Cart.Add Shop/Cart.cs#L42"],
    );
}

#[test]
fn parses_variants_and_skips_dependencies() {
    check(
        "\tat app//shop.Cart$Item.add(Cart.kt:4) ~[shop.jar:1]\n\tat shop.Cart.read(Native Method)\n\
         \tat org.apache.Valve.run(Valve.java:9)\n\tSuppressed: error\n\t\tat shop.Cart.close(Cart.kt:8)",
        &["shop.Cart$Item.add src/main/kotlin/shop/Cart.kt#L4"],
    );
    check(
        "at next (/app/node_modules/express/route.js:1:1)\nat async file:///app/my%20cart.mjs:3:1 {",
        &[" my%20cart.mjs#L3"],
    );
    check("File \"/app/.venv/lib/site-packages/flask/app.py\", line 1, in run", &[]);
    check("File \"<frozen runpy>\", line 1, in run", &[]);
}

#[test]
fn untrusted_paths_are_escaped_or_rejected() {
    check("at /app/a#b?{line}%2e\".js:1:1", &[" a%23b%3F%7Bline%7D%252e%22.js#L1"]);
    for path in
        ["/app/../a.js", "..\\a.js", "file:///app/%2e%2e/a.js", "/app//a.js", "/opt/a.js", "a\u{1b}.js"]
    {
        check(&format!("at add ({path}:1:1)"), &[]);
    }
    assert!(LinkTemplate::new("", Some(REPOSITORY), "../../other").is_none());
    assert!(LinkTemplate::new("", Some(REPOSITORY), "").is_none());
}

#[test]
fn long_stack_traces_keep_the_innermost_frames() {
    let lines: Vec<String> = (1..=1000).map(|line| format!("File \"cart.py\", line {line}")).collect();
    let links = link_stack_trace(&lines.join("\n"));
    assert_eq!((links.len(), links[0].line), (MAX_LINKS, 1000));
}

#[test]
fn links_current_and_deprecated_code_attributes() {
    let current =
        [("code.function.name", "add"), ("code.file.path", "/app/cart.py"), ("code.line.number", "4")];
    assert_eq!(describe(&link_with(&current, &[])), ["add cart.py#L4"]);
    let deprecated = [
        ("code.namespace", "shop.Cart"),
        ("code.function", "add"),
        ("code.filepath", "Cart.java"),
        ("code.lineno", "4"),
    ];
    assert_eq!(describe(&link_with(&deprecated, &[])), ["shop.Cart.add src/main/java/shop/Cart.java#L4"]);
}

#[test]
fn remotes_become_web_urls_without_credentials() {
    let url = |remote: &str, revision: &str| {
        LinkTemplate::new("", repository::web_url(remote).as_deref(), revision)?.url("x.c", 7)
    };
    for (remote, revision, expected) in [
        ("https://ci:secret@github.com/a/b.git?token=1", "v1", "https://github.com/a/b/blob/v1/x.c#L7"),
        ("git@gitlab.com:a/b/c.git", "v1", "https://gitlab.com/a/b/c/-/blob/v1/x.c#L7"),
        ("ssh://git@bitbucket.org:22/a/b", "v1", "https://bitbucket.org/a/b/src/v1/x.c#lines-7"),
        ("http://gitea:3000/a/b/", "v1", "http://gitea:3000/a/b/src/tag/v1/x.c#L7"),
        ("https://codeberg.org/a/b", "0a1b2c3", "https://codeberg.org/a/b/src/commit/0a1b2c3/x.c#L7"),
    ] {
        assert_eq!(url(remote, revision).as_deref(), Some(expected));
    }
    for remote in
        ["", "javascript://a/b", "file:///a/b", "https://a/../b", "https://ci:1/2@a/b", "https://a\"/b"]
    {
        assert_eq!(url(remote, "v1"), None, "{remote}");
    }
}

#[test]
fn overrides_replace_the_defaults_and_are_validated() {
    let valid = SourceLinkOverride {
        tenant: String::new(),
        service: "cart".to_owned(),
        repository: "git@git.example:all.git".to_owned(),
        url_template: "{repository}/{path}?at={revision}#{line}".to_owned(),
        build_path_prefix: "C:\\ci\\".to_owned(),
        replacement: "cart/".to_owned(),
    };
    let stack_trace = "at A.B() in C:\\ci\\A.cs:line 4\nat C.D() in C:\\ci2\\C.cs:line 5";
    let links = link_with(&[("code.stacktrace", stack_trace)], std::slice::from_ref(&valid));
    assert_eq!(describe(&links), ["A.B https://git.example/all/cart/A.cs?at=0a1b2c3#4"]);
    check_overrides(std::slice::from_ref(&valid)).unwrap();
    for invalid in [
        SourceLinkOverride { repository: "ftp://a/b".to_owned(), ..valid.clone() },
        SourceLinkOverride { repository: "https://ci:secret@a/b".to_owned(), ..valid.clone() },
        SourceLinkOverride { url_template: "javascript:{path}".to_owned(), ..valid.clone() },
        SourceLinkOverride { url_template: "https://a/{commit}/{path}".to_owned(), ..valid.clone() },
        SourceLinkOverride { replacement: "../a".to_owned(), ..valid.clone() },
    ] {
        assert!(check_overrides(&[invalid]).is_err());
    }
    assert!(check_overrides(&[valid.clone(), valid]).is_err());
}

proptest! {
    #[test]
    fn links_stay_in_the_repository(text in "(at |File \"|\", line |/app/|\\.\\.|\\.go|:1|[/()\né %])*") {
        for link in link_stack_trace(&text) {
            prop_assert!(link.url.starts_with(BLOB) && !link.url.contains("/../"));
        }
    }
}
