//! Tests of notification templates.

use super::local_zone::load_zone;
use super::{Escaping, Templates};
use crate::notification::{IncidentContext, Notification, NotifiedAlert, PageDetails};

fn alert(labels: &[(&str, &str)], annotations: &[(&str, &str)]) -> NotifiedAlert {
    let to_map =
        |pairs: &[(&str, &str)]| pairs.iter().map(|&(name, value)| (name.into(), value.into())).collect();
    NotifiedAlert {
        labels: to_map(labels),
        annotations: to_map(annotations),
        starts_at_ms: 1_782_900_000_000,
        ends_at_ms: None,
        generator_url: "https://tricord.example.com/graph?a=1&b=2".into(),
    }
}

/// Returns a notification with one firing and one resolved alert, whose annotation `x` is `text`.
fn notification(text: &str) -> Notification {
    let instance = |name| {
        let labels = [("alertname", "Down"), ("Zone", "eu"), ("instance", name), ("job", "api")];
        alert(&labels, &[("summary", "API is down"), ("x", text)])
    };
    Notification {
        receiver: "team.a".into(),
        group_labels: [("alertname".into(), "Down".into())].into(),
        alerts: vec![instance("a"), NotifiedAlert { ends_at_ms: Some(1_782_903_723_500), ..instance("b") }],
        external_url: "https://tricord.example.com/alertmanager".into(),
        ..Notification::default()
    }
}

fn templates(files: &[(&str, &str)]) -> Templates {
    Templates::new(&files.iter().map(|&(name, text)| (name.into(), text.into())).collect::<Vec<_>>()).unwrap()
}

/// Checks cases of a template, the value of `$x` and the expected output.
#[track_caller]
fn check(escaping: Escaping, cases: &[(&str, &str, &str)]) {
    let templates = templates(&[]);
    for (template, text, expected) in cases {
        let source = format!("{{{{ $x := .CommonAnnotations.x }}}}{template}");
        let output = templates.renderer(&notification(text)).render(&source, escaping);
        assert_eq!(output.as_deref(), Ok(*expected), "{template} with {text:?}");
    }
}

#[test]
fn local_times_follow_the_zone_of_the_process_and_its_daylight_saving_time() {
    let (templates, notification) = (templates(&[]), notification(""));
    let mut renderer = templates.renderer(&notification);
    renderer.now = renderer.now.with_time_zone(load_zone(":Europe/Berlin").unwrap());

    for (expression, expected) in [
        (".StartsAt", "2026-07-01 10:00:00 +0000 UTC"),
        (".StartsAt.Add 32400e9", "2026-07-01 19:00:00 +0000 UTC"),
        (".StartsAt.Local", "2026-07-01 12:00:00 +0200 CEST"),
        (".StartsAt.Local.UTC", "2026-07-01 10:00:00 +0000 UTC"),
        (r#".StartsAt | tz "Local" | date "15:04 MST""#, "12:00 CEST"),
        ("eq (now).String (now).Local.String", "true"),
        // 180 days later, it is winter.
        (".StartsAt.Local.Add 15552000e9", "2026-12-28 11:00:00 +0100 CET"),
        (".StartsAt.Local.AddDate 0 0 180", "2026-12-28 12:00:00 +0100 CET"),
        ("print .StartsAt.Local.IsDST (.StartsAt.Local.AddDate 0 6 0).IsDST", "true false"),
    ] {
        let source = format!("{{{{ with index .Alerts 0 }}}}{{{{ {expression} }}}}{{{{ end }}}}");
        assert_eq!(renderer.render(&source, Escaping::None).as_deref(), Ok(expected), "{expression}");
    }
    assert!(load_zone("Mars").is_none());
}

#[test]
fn data_and_methods_match_alertmanager() {
    let cases = [
        ("{{ .Receiver }} {{ .Status }} {{ len .Alerts }} {{ len .Alerts.Resolved }}", r"team\.a firing 2 1"),
        (
            "{{ range .Alerts.Firing }}{{ .Labels.instance }} {{ .EndsAt }}{{ end }}",
            "a 0001-01-01 00:00:00 +0000 UTC",
        ),
        (
            "{{ .CommonLabels.Names }} {{ .CommonLabels.SortedPairs.Values }}",
            "[alertname Zone job] [Down eu api]",
        ),
        (
            "{{ range .CommonLabels.SortedPairs }}{{ .Name }}:{{ .Value }} {{ end }}",
            "alertname:Down Zone:eu job:api ",
        ),
        ("{{ (.CommonLabels.Remove .GroupLabels.Names).Values | join \"+\" }}", "eu+api"),
        (
            "{{ .CommonLabels.Remove (stringSlice \"job\") }}; {{ print .GroupLabels }}",
            "alertname=Down, Zone=eu; alertname=Down",
        ),
        ("[{{ .CommonLabels.missing }}{{ index .CommonLabels \"instance\" }}]", "[]"),
        ("{{ template \"__subject\" . }}", "[FIRING:1] Down (eu api)"),
        (
            "{{ template \"__alertmanagerURL\" . }}",
            "https://tricord.example.com/alertmanager/#/alerts?receiver=team%5C.a",
        ),
        ("{{ if .Page }}page{{ end }}[{{ .Page.URL }}{{ .Context.Cause }}]", "[]"),
    ];
    check(Escaping::None, &cases.map(|(template, expected)| (template, "", expected)));
}

#[test]
fn functions_match_alertmanager() {
    check(
        Escaping::None,
        &[
            ("{{ title $x }} {{ toUpper $x }} {{ toLower $x }}", "hTTP up", "Http Up HTTP UP http up"),
            ("{{ trimSpace $x }}|{{ match \"^ +a\" $x }}", " a\n", "a|true"),
            ("{{ reReplaceAll `(.*):\\d+` \"$1\" $x }}", "host:9100", "host"),
            ("{{ urlUnescape $x }} {{ safeUrl $x }}", "a+b%2F", "a b/ a+b%2F"),
            ("{{ base64encode $x }} {{ base64encode $x | base64decode }}", "a?>~", "YT8-fg== a?>~"),
            ("{{ humanizeDuration $x }}", "3725", "1h 2m 5s"),
            (
                "{{ toDate \"2006-01-02\" $x | date \"Jan 2\" }} {{ (toDate \"15\" $x).IsZero }}",
                "2026-03-04",
                "Mar 4 true",
            ),
            (
                "{{ append (list 1 true) (dict \"k\" $x) nil | toJson }}",
                "<\"\n",
                r#"[1,true,{"k":"\u003c\"\n"},null]"#,
            ),
            ("{{ since now }} {{ gt (since (mustToDate \"2006\" $x)).Hours 8760.0 }}", "2001", "0s true"),
        ],
    );
    let cases = [
        ("{{ .StartsAt | tz \"Europe/Berlin\" | date \"15:04 MST\" }}", "12:00 CEST"),
        (
            "{{ ((tz \"Asia/Shanghai\" .StartsAt).Add 3600e9).AddDate 0 1 1 }}",
            "2026-08-02 19:00:00 +0800 CST",
        ),
        ("{{ .EndsAt.Sub .StartsAt }} {{ .EndsAt.Sub .StartsAt | humanizeDuration }}", "1h2m3.5s 1h 2m 3s"),
        ("{{ toJson .EndsAt }} {{ len .Fingerprint }}", "\"2026-07-01T11:02:03.5Z\" 16"),
    ];
    for (template, expected) in cases {
        check(
            Escaping::None,
            &[(&format!("{{{{ with index .Alerts 1 }}}}{template}{{{{ end }}}}"), "", expected)],
        );
    }
}

#[test]
fn context_and_page_are_available() {
    let notification = Notification {
        context: IncidentContext {
            cause: "db".into(),
            owner: "storage".into(),
            ..IncidentContext::default()
        },
        page: Some(PageDetails {
            step: 2,
            acknowledge_url: "https://a.example.com".into(),
            ..PageDetails::default()
        }),
        ..notification("")
    };
    let text = "{{ .Context.Cause }} {{ .Context.Owner }} {{ with .Page }}{{ .Step }} {{ .AcknowledgeURL }}{{ end }}";
    let output = templates(&[]).renderer(&notification).render(text, Escaping::None);
    assert_eq!(output.unwrap(), "db storage 2 https://a.example.com");
}

#[test]
fn later_definitions_replace_earlier_ones_everywhere() {
    let templates = templates(&[
        (
            "/etc/a.tmpl",
            r#"{{ define "__subject" }}{{ template "t" }}{{ end }}{{ define "t" }}a{{ end }}top"#,
        ),
        ("/etc/b.tmpl", r#"{{ define "t" }}b{{ end }}{{ define "__subject" }} {{ end }}"#),
    ]);
    let render = |text| templates.renderer(&notification("")).render(text, Escaping::None).unwrap();
    assert_eq!(render(r#"{{ template "slack.default.title" . }} {{ template "a.tmpl" }}"#), "b top");
    assert_eq!(render(r#"{{ define "t" }}c{{ end }}{{ template "email.default.subject" . }}"#), "c");
}

#[test]
fn errors_name_the_cause_and_its_file() {
    let error = Templates::new(&[("a.tmpl".into(), "\n{{ nope }}".into())]).unwrap_err().0;
    assert_eq!(error, "template: a.tmpl:2: function \"nope\" not defined");

    let file =
        "{{ define \"bad\" }}\n{{ .Nope }}{{ end }}{{ define \"calls\" }}{{ template \"gone\" }}{{ end }}";
    let templates = templates(&[("a.tmpl", file)]);
    assert_eq!(templates.check(r#"{{ template "bad" . }}{{ template "email.default.html" . }}"#), Ok(()));
    let error = templates.check(r#"{{ if . }}{{ else }}{{ template "calls" }}{{ end }}"#).unwrap_err();
    assert!(error.starts_with("template \"gone\" is not defined"), "{error}");
    for (text, expected) in [
        (r#"{{ template "bad" . }}"#, "a.tmpl:2:3: executing \"bad\" at <.Nope>: can't evaluate field Nope"),
        (r#"{{ template "__subject" . }}{{ tz "Mars" now }}"#, "unknown time zone Mars"),
        (r#"{{ urlUnescape "%z" }}"#, "invalid URL escape"),
        ("{{ dict 1 }}", "even number"),
        ("{{ $l := list }}{{ range 99 }}{{ $l = list $l }}{{ end }}", "nested more than 50 deep"),
        (r#"{{ define "r" }}{{ template "r" }}{{ end }}{{ template "r" }}"#, "maximum template depth"),
        (r#"{{ range 17 }}{{ printf "%1000000s" "" }}{{ end }}"#, "text exceeds the limit of 16777216 bytes"),
        ("{{ range 2000000 }}{{ end }}", "work limit for one notification"),
    ] {
        let error = templates.renderer(&notification("")).render(text, Escaping::None).unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn html_is_escaped_for_its_position() {
    check(
        Escaping::Html,
        &[
            ("<b>{{ $x }}</b>", "<i>&'\"", "<b>&lt;i&gt;&amp;&#39;&#34;</b>"),
            ("{{ $x | html }} {{ $x | safeHtml }}", "<i>&", "&lt;i&gt;&amp; <i>&"),
            ("<p title='{{ $x }}' id=\"{{ html $x }}\">", "'&", "<p title='&#39;&amp;' id=\"&#39;&amp;\">"),
            ("<p title={{ $x }}>", "a b=c", "<p title=a&#32;b&#61;c>"),
            ("<p {{ $x }}><{{ $x }}>", "a=", "<p &#97;&#61;><&#97;&#61;>"),
            (
                "<a href=\"{{ $x }}\">",
                "https://e.example/a b?c=\"&d=%20",
                "<a href=\"https://e.example/a%20b?c=%22&amp;d=%20\">",
            ),
            ("<a HREF = '{{ $x }}'>", "javascript:alert(1)", "<a HREF = '#ZgotmplZ'>"),
            (
                "<a href={{ $x }}><img src=\"{{ html $x }}\">",
                " Java\tScript:x",
                "<a href=#ZgotmplZ><img src=\"#ZgotmplZ\">",
            ),
            ("<a href=\"{{ $x }}://x\">", "javascript", "<a href=\"#ZgotmplZ://x\">"),
            ("<a href=\"{{ safeUrl $x }}\">", "slack://open", "<a href=\"slack://open\">"),
            (
                "<a href=\"/{{ $x }}?a={{ $x }}&b={{ urlquery $x }}\">",
                "a:& b",
                "<a href=\"/a:&amp;%20b?a=a%3A%26%20b&b=a%3A%26+b\">",
            ),
            ("<p style=\"color: {{ $x }}\">", "#f00", "<p style=\"color: #f00\">"),
            (
                "<style>a { color: {{ $x }} }</STYLE>{{ $x }}",
                "url(<)",
                "<style>a { color: ZgotmplZ }</STYLE>url(&lt;)",
            ),
            (
                "<script>'{{ $x }}'</script><p onclick=\"{{ $x }}\">",
                "a'",
                "<script>'a\\u0027'</script><p onclick=\"a\\u0027\">",
            ),
            (
                "<!-- it's --><a title=\">\" href=\"{{ $x }}\">",
                "data:x",
                "<!-- it's --><a title=\">\" href=\"#ZgotmplZ\">",
            ),
        ],
    );
}

#[test]
fn slack_escapes_alert_text_and_keeps_the_authors_markup() {
    check(
        Escaping::Slack,
        &[
            ("<!here> {{ $x }}", "<!channel> & @here", "<!here> &lt;!channel&gt; &amp; @\u{200b}here"),
            (
                "<{{ $x }}|Runbook>",
                "https://e.example/?a=1&b=|>",
                "<https://e.example/?a=1&amp;b=%7C&gt;|Runbook>",
            ),
            ("@{{ .Status }} {{ $x }}", "(@lead) a@e.example", "@firing (@\u{200b}lead) a@e.example"),
            ("<{{ $x }}|Runbook>", "!channel", "<\u{200b}!channel|Runbook>"),
            ("<@{{ $x }}> <https://e.example|{{ $x }}|>", "U1", "<@U1> <https://e.example|U1|>"),
            ("{{ $m := \"<!here>\" }}{{ $m }} {{ or $x $m }}", "", "<!here> <!here>"),
            ("{{ printf \"<%s|%.3s> %d\" $x $x 1 }}", "é<b>x", "<é&lt;b&gt;x|é&lt;b> 1"),
            ("{{ printf \"<%s>\" $x | trimSpace | toLower }}", "!HERE", "<\u{200b}!here>"),
            ("{{ printf \"<a|%v>\" (list $x) }}", "<", "<a|[&lt;]>"),
            ("{{ printf $x \"a\" }}", "<!%s>", "&lt;!a&gt;"),
            ("{{ stringSlice \"<!here>\" $x | join \" > \" }}", "<", "<!here> > &lt;"),
            (
                "{{ reReplaceAll `(I-\\d+)` \"<https://e.example/$1|$1>\" $x }}",
                "<I-7>",
                "&lt;<https://e.example/I-7|I-7>&gt;",
            ),
            (
                "{{ $x | reReplaceAll \"&\" \"&amp;\" | reReplaceAll \"<\" \"&lt;\" }} {{ html $x }}",
                "&<",
                "&amp;&lt; &amp;&lt;",
            ),
            ("{{ eq $x \"a&b\" }} {{ printf \"q=%s\" $x | urlquery }}", "a&b", "true q%3Da%26b"),
            ("{{ safeHtml $x }}", "<https://e.example|Graph>", "<https://e.example|Graph>"),
        ],
    );
}

#[test]
fn markdown_escapes_links_tags_and_mentions() {
    check(
        Escaping::Markdown,
        &[
            ("**{{ $x }}**", "rate(a_b[5m]) < 1 > 0", "**rate(a_b[5m]) < 1 > 0**"),
            ("{{ $x }}", "[a](b) ![a] (b) [a]: b", "[a］(b) !［a］ (b) [a］: b"),
            ("<@lead> {{ $x }}", "<@all> <at id=all></at>", "<@lead> ＜@\u{200b}all> ＜at id=all>＜/at>"),
            ("[{{ .Status }}]{{ $x }}(c)", "(b)[a]", "[firing]（b)[a］(c)"),
            (
                "[Runbook]({{ $x }})",
                "https://e.example/a) [b](c",
                "[Runbook](https://e.example/a%29%20[b]%28c)",
            ),
            ("[a]({{ $x }})", "javascript:x", "[a](#ZgotmplZ)"),
            ("[a]({{ $x }})", "javascript&#58;x", "[a](#ZgotmplZ)"),
            ("<font color=\"{{ $x }}\">{{ $x }}", "\">", "<font color=\"＂＞\">\">"),
            ("<{{ $x }}>", "@lead", "<\u{200b}@lead>"),
            (
                "{{ printf \"[%s](%s)\" $x .ExternalURL }}",
                "a](b",
                "[a］(b](https://tricord.example.com/alertmanager)",
            ),
        ],
    );
}

#[test]
fn default_chat_text_lists_what_distinguishes_each_alert() {
    let expected = "*Firing:* API is down (instance=a)\n*Resolved:* API is down (instance=b)\n";
    check(Escaping::Slack, &[("{{ template \"slack.default.text\" . }}", "", expected)]);
}

#[test]
fn ten_thousand_alerts_render_within_the_limits() {
    let alerts = (0..10_000).map(|index| {
        let labels =
            [("alertname", "Down"), ("instance", &index.to_string()), ("job", "api"), ("zone", "eu")];
        alert(&labels, &[("summary", "<b>down</b>"), ("description", "<b>no response</b>")])
    });
    let notification = Notification { alerts: alerts.collect(), ..notification("") };
    let templates = templates(&[]);
    let renderer = templates.renderer(&notification);
    for (name, escaping, expected) in [
        ("email.default.html", Escaping::Html, "and 9900 more"),
        ("email.default.text", Escaping::None, "and 9900 more"),
        ("slack.default.text", Escaping::Slack, "and 9990 more firing"),
        ("dingtalk.default.text", Escaping::Markdown, "and 9990 more firing"),
        ("wecom.default.text", Escaping::Markdown, "and 9990 more firing"),
        ("wecom.default.plain_text", Escaping::None, "and 9990 more firing"),
        ("feishu.default.text", Escaping::None, "and 9990 more firing"),
    ] {
        let output = renderer.render(&format!("{{{{ template {name:?} . }}}}"), escaping).unwrap();
        assert!(output.contains(expected), "{name}: {output}");
        assert_eq!(output.contains("<b>"), escaping == Escaping::None, "{name}: {output}");
    }
    let output = renderer.render("{{ template \"__text_alert_list\" .Alerts }}", Escaping::None).unwrap();
    assert_eq!(output.matches("Alert: ").count(), 10_000);
}
