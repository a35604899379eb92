//! Configuration files: which are refused, and with what error.

use super::*;
use crate::config::RaftTiming;

const GOOD: &str = r#"
node_id = 1
data_dir = "./data"
bootstrap = true

[listen]
client = "127.0.0.1:7400"
peer = "127.0.0.1:7401"
http = "127.0.0.1:7402"

[[members]]
node_id = 1
peer = "127.0.0.1:7401"

[[members]]
node_id = 2
peer = "127.0.0.1:7411"

[raft]
heartbeat = "50ms"
election_min = "150ms"
election_max = "300ms"

[limits]
min_duration = "1s"
"#;

fn parse(text: &str) -> Result<Settings, ConfigError> {
    Settings::parse(text, Path::new("x.toml"))
}

/// Replaces one line of the good text and returns the error.
fn refusal(from: &str, to: &str) -> String {
    assert!(GOOD.contains(from), "{from:?} is not in the good text");
    parse(&GOOD.replacen(from, to, 1)).expect_err(to).to_string()
}

#[test]
fn every_shipped_configuration_loads() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../cluster-configs");
    let mut folders = vec![root];
    let mut loaded = 0;
    while let Some(folder) = folders.pop() {
        for entry in std::fs::read_dir(&folder).expect("cluster-configs exists") {
            let path = entry.expect("readable").path();
            if path.is_dir() {
                folders.push(path);
            } else if path.extension().is_some_and(|extension| extension == "toml") {
                let settings = Settings::load(&path).unwrap_or_else(|error| panic!("{error}"));
                assert_eq!(settings.config.initial_members.len(), 3, "{}", path.display());
                loaded += 1;
            }
        }
    }
    assert!(loaded >= 6, "only {loaded} files found");
}

#[test]
fn missing_keys_have_their_defaults() {
    let settings = parse("node_id = 7\ndata_dir = \"d\"\n").expect("two keys are enough");
    assert_eq!(settings.config.raft, RaftTiming::default());
    assert_eq!(settings.config.limits, ServiceLimits::default());
    assert_eq!(settings.config.advertise, settings.listen);
    assert!(settings.config.history && !settings.config.bootstrap);
}

#[test]
fn longest_duration_binds_kubernetes_clients_only_below_the_default() {
    let day = Duration::from_secs(24 * 3600);
    for (line, longest, if_set) in [
        ("", day, None),
        ("max_duration = \"24h\"", day, None),
        ("max_duration = \"60s\"", Duration::from_secs(60), Some(Duration::from_secs(60))),
    ] {
        let limits = parse(&format!("node_id = 7\ndata_dir = \"d\"\n[limits]\n{line}\n")).expect(line).config.limits;
        assert_eq!((limits.max_duration, limits.longest_if_set()), (longest, if_set), "{line}");
    }
}

#[test]
fn port_for_kubernetes_is_on_unless_it_is_turned_off() {
    let with = |lines: &str| parse(&format!("node_id = 7\ndata_dir = \"d\"\n{lines}\n"));
    for (lines, listen, advertise, may_lack) in [
        ("", "127.0.0.1:7403", "127.0.0.1:7403", true),
        ("[listen]\nclient = \"127.0.0.1:1\"", "127.0.0.1:7403", "127.0.0.1:7403", true),
        ("[listen]\nkube = \"127.0.0.1:2\"", "127.0.0.1:2", "127.0.0.1:2", false),
        ("[listen]\nkube = \"off\"", "", "", false),
        ("[[members]]\nnode_id = 8\npeer = \"localhost:7403\"", "", "", true),
        ("[[members]]\nnode_id = 8\npeer = \"10.0.0.8:7403\"", "127.0.0.1:7403", "127.0.0.1:7403", true),
        ("[listen]\nkube = \"\"\n[advertise]\nkube = \"h:1\"", "", "", false),
        ("insecure = true\n[listen]\nkube = \"[::]:2\"\n[advertise]\nkube = \"h:1\"", "[::]:2", "h:1", false),
    ] {
        let settings = with(lines).expect(lines);
        let addresses = (settings.listen.kube.as_str(), settings.config.advertise.kube.as_str());
        assert_eq!((addresses, settings.may_lack_kube), ((listen, advertise), may_lack), "{lines}");
    }
    for (lines, said) in [
        ("[listen]\nkube = \"0.0.0.0:2\"", "`advertise.kube`: must be set"),
        ("[listen]\nkube = \"none\"", "`listen.kube`: \"none\" is not host:port"),
        ("[listen]\nkube = \"10.0.0.1:2\"", "`listen.kube`: 10.0.0.1:2 is reachable from other machines"),
    ] {
        let text = with(lines).expect_err(lines).to_string();
        assert!(text.contains(said), "{text}");
    }
}

#[test]
fn server_identity_is_on_unless_it_is_turned_off() {
    let with =
        |lines: &str| parse(&format!("node_id = 7\ndata_dir = \"d\"\n{lines}\n")).map(|settings| settings.config);
    assert_eq!(with("").expect("two keys are enough").server_identity, Some(Duration::from_secs(30)));
    assert_eq!(
        with("server_identity = false\nserver_identity_duration = \"3s\"").expect("a correct file").server_identity,
        None
    );
    let config = with("server_identity_duration = \"3s\"\nhost_name = \"web-1\"").expect("a correct file");
    assert_eq!((config.server_identity, config.host_name.as_str()), (Some(Duration::from_secs(3)), "web-1"));
    for (lines, key) in
        [("server_identity_duration = \"2h\"", "`server_identity_duration`"), ("host_name = \" \"", "`host_name`")]
    {
        let text = with(lines).expect_err(lines).to_string();
        assert!(text.starts_with(&format!("x.toml, line 3, {key}: ")), "{text}");
    }
}

#[test]
fn typo_is_named_with_its_line_and_the_nearest_key() {
    assert_eq!(
        refusal("heartbeat = ", "hartbeat = "),
        "x.toml, line 20, `raft.hartbeat`: unknown key; did you mean `heartbeat`?"
    );
    assert_eq!(
        refusal("node_id = 1\ndata", "nodeid = 1\ndata"),
        "x.toml, line 2, `nodeid`: unknown key; did you mean `node_id`?"
    );
    assert_eq!(refusal("[limits]", "[limit]"), "x.toml, line 24, `limit`: unknown key; did you mean `limits`?");
    assert!(
        refusal("heartbeat = ", "zebra = ").contains("known here are profile, round_trip, heartbeat, election_min")
    );
}

#[test]
fn missing_key_is_named() {
    assert_eq!(refusal("node_id = 1\ndata", "data"), "x.toml, `node_id`: must be set");
    assert!(refusal("peer = \"127.0.0.1:7411\"\n", "").ends_with("`peer`: must be set"));
}

#[test]
fn wrong_types_and_units_are_named_with_their_key() {
    let text = refusal("\"50ms\"", "50");
    assert!(text.starts_with("x.toml, line 20, `raft.heartbeat`: ") && text.contains("such as \"50ms\""), "{text}");
    let text = refusal("\"50ms\"", "\"50 parsecs\"");
    assert!(text.starts_with("x.toml, line 20, `raft.heartbeat`: "), "{text}");
    let text = refusal("bootstrap = true", "bootstrap = \"yes\"");
    assert!(text.starts_with("x.toml, line 4, `bootstrap`: "), "{text}");
    let text = refusal("bootstrap = true", "bootstrap = ");
    assert!(text.starts_with("x.toml, line 4"), "{text}");
}

#[test]
fn values_out_of_range_are_refused() {
    for (from, to, said) in [
        ("\"50ms\"", "\"75ms\"", "line 20, `raft.heartbeat`: twice the heartbeat"),
        ("\"150ms\"", "\"90ms\"", "twice the heartbeat"),
        ("\"300ms\"", "\"150ms\"", "line 22, `raft.election_max`: election_min (150ms) must be less"),
        ("\"1s\"", "\"99ms\"", "line 25, `limits.min_duration`: 99ms is out of range: must be from 100ms"),
        ("\"1s\"", "\"25h\"", "`limits.min_duration`"),
        ("node_id = 1\ndata", "node_id = 0\ndata", "line 2, `node_id`: 0 is out of range: must be 1 or more"),
        ("min_duration = \"1s\"", "queue = 0", "line 25, `limits.queue`"),
        ("min_duration = \"1s\"", "waiters_per_lease = 10001", "line 25, `limits.waiters_per_lease`"),
        ("node_id = 2", "node_id = 1", "line 16, `members.node_id`: two members have the node id 1"),
        (
            "\"127.0.0.1:7411\"",
            "\"127.0.0.1:7401\"",
            "`members.peer`: two members have the peer address 127.0.0.1:7401",
        ),
        ("\"127.0.0.1:7400\"", "\"127.0.0.1\"", "`listen.client`: \"127.0.0.1\" is not host:port"),
        ("\"127.0.0.1:7400\"", "\"127.0.0.1:70000\"", "`listen.client`: \"70000\" is not a port"),
        ("\"127.0.0.1:7400\"", "\"0.0.0.0:7400\"", "`advertise.client`: must be set"),
        ("node_id = 1\ndata", "node_id = 3\ndata", "no [[members]] section has this node_id"),
        ("[listen]", "[advertise]\npeer = \"h:9\"\n[listen]", "they must be the same"),
    ] {
        let text = refusal(from, to);
        assert!(text.contains(said), "{to}: {text}");
    }
}

#[test]
fn garbage_is_refused_without_a_panic() {
    for text in
        ["\u{0}", "[[", "= = =", "node_id = 99999999999999999999999", "é = 1", "[raft", "node_id = -1\ndata_dir = 'x'"]
    {
        parse(text).expect_err(text);
    }
}

#[test]
fn missing_file_is_named() {
    let error = Settings::load(Path::new("/no/such/file.toml")).expect_err("a missing file").to_string();
    assert!(error.starts_with("/no/such/file.toml: cannot read"), "{error}");
}

#[test]
fn console_only_reads_by_default_and_is_off_on_an_unprotected_port() {
    use crate::config::ConsoleMode;
    let mode = |text: &str| parse(text).map(|settings| settings.config.operations.console.mode);
    assert_eq!(mode(GOOD).unwrap(), ConsoleMode::Read);
    let exposed = GOOD.replace("127.0.0.1:7402", "10.0.0.1:7402");
    assert_eq!(mode(&exposed).unwrap(), ConsoleMode::Off);
    assert!(mode(&format!("console.mode = 'read'{exposed}")).unwrap_err().to_string().contains("insecure = true"));
    assert!(mode(&format!("console.urls = ['http://a; b']{GOOD}")).unwrap_err().to_string().contains("console.urls"));
}

#[test]
fn failover_port_and_front_proxy_are_checked() {
    let with = |listen: &str, rest: &str| parse(&(GOOD.replacen("[listen]", &format!("[listen]\n{listen}"), 1) + rest));
    let secure = "[security]\ncluster = 'c'\ncert = 'a'\nkey = 'b'\nca = 'c'\n[security.front_proxy]\nca = 'f'\n";
    let settings = with("failover = '0.0.0.0:7404'", secure).expect("it is valid");
    let proxy = settings.config.front_proxy.expect("there is one");
    assert_eq!(settings.failover.as_deref(), Some("0.0.0.0:7404"));
    assert_eq!((&*proxy.names, &*proxy.prefix), (&["front-proxy-client".to_owned()][..], "kubernetes:"));
    for (listen, rest, key) in [
        ("failover = '0.0.0.0:7404'", "", "listen.failover"),
        ("failover = '7404'", "", "listen.failover"),
        ("failover = '127.0.0.1:0'", "", "listen.failover"),
        ("failover = '127.0.0.1:7404'\nkube = 'off'", "", "listen.failover"),
        ("", "[advertise]\nfailover = 'a:1'", "advertise.failover"),
        ("", "[security]\ncluster = 'c'\nfront_proxy.ca = 'f'", "security.front_proxy"),
        ("", &format!("{secure}names = []"), "security.front_proxy.names"),
        ("", &format!("{secure}names = ['a', '']"), "security.front_proxy.names"),
        ("", &format!("{secure}prefix = ''"), "security.front_proxy.prefix"),
    ] {
        assert_eq!(with(listen, rest).expect_err(key).key, key);
    }
}

#[test]
fn whole_number_may_have_a_point_unless_that_may_mark_thousands() {
    let with_points = GOOD.replace("node_id = 1\n", "node_id = 1.0\n").replace("node_id = 2", "node_id = 2.00");
    let [plain, pointed] = [GOOD, &with_points].map(|text| parse(text).expect("a correct file").config);
    assert_eq!((plain.node_id, plain.initial_members), (pointed.node_id, pointed.initial_members));
    assert!(refusal("min_duration = \"1s\"", "queue = 20.000").contains("line 25, `limits.queue`"));
}

#[test]
fn look_alike_is_named_with_its_place() {
    for (from, to, place) in [
        ("bootstrap = ", "bootstrap\u{a0}= ", "line 4 has a no-break space (U+00A0) in column 10"),
        ("\"./data\"", "“./data”", "line 3 has a typographic quotation mark (U+201C) in column 12"),
        (":7400", ":7400\u{200b}", "line 7 has a zero-width space (U+200B) in column 25"),
    ] {
        let error = refusal(from, to);
        assert!(error.contains(place) && !error.contains('\u{200b}'), "{error}");
    }
}

#[test]
fn file_is_read_in_any_encoding_of_unicode_and_refused_with_its_line_in_others() {
    let file = tempfile::NamedTempFile::new().expect("a file");
    let load = |bytes: Vec<u8>| std::fs::write(&file, bytes).map(|()| Settings::load(file.path())).expect("written");
    let saved = format!("\u{feff}{}", GOOD.replace('\n', "\r\n"));
    assert_eq!(load(saved.encode_utf16().flat_map(u16::to_le_bytes).collect()).expect("UTF-16").config.node_id, 1);
    let error = load([b"\n# K\xf6ln".as_slice(), GOOD.as_bytes()].concat()).expect_err("Latin-1").to_string();
    assert!(error.contains("line 2: the file is not UTF-8 text; it has an invalid byte in column 4"), "{error}");
}
