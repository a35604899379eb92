//! A replica with certificates, tokens and a policy, and callers of every kind over real TLS.

use super::*;

/// Returns the paths of all methods of the services that the client port has.
fn methods() -> Vec<String> {
    let sets = [
        v1::FILE_DESCRIPTOR_SET,
        tonic_health::pb::FILE_DESCRIPTOR_SET,
        tonic_reflection::pb::v1::FILE_DESCRIPTOR_SET,
        tonic_reflection::pb::v1alpha::FILE_DESCRIPTOR_SET,
    ];
    let files = sets.into_iter().flat_map(|set| prost_types::FileDescriptorSet::decode(set).expect("ours").file);
    let paths = files.flat_map(|file| {
        let package = file.package().to_owned();
        file.service.into_iter().flat_map(move |service| {
            let prefix = format!("/{package}.{}/", service.name());
            service.method.into_iter().map(move |method| format!("{prefix}{}", method.name()))
        })
    });
    paths.collect()
}

/// etcd served some methods without authentication (GHSA-q8m4-xhhv-38mg), and once its watches, too.
#[tokio::test]
async fn every_method_knows_its_callers() {
    let replica = Secured::start().await;
    let addr = replica.addresses.client.clone();
    let methods = methods();
    assert!(methods.len() > 17, "{methods:?}");
    for path in &methods {
        let answer = async |credentials| match replica.open(&addr, credentials, path, &[]).await {
            Ok(mut answers) => Ok(answers.code().await),
            Err(error) => Err(error),
        };
        if path.starts_with("/grpc.health.") {
            assert_eq!(answer(Credentials::Nothing).await, Ok(Code::Ok), "{path}");
            continue;
        }
        for nobody in [
            Credentials::Nothing,
            Credentials::Token("tnr_wrong"),
            Credentials::Token("tnr_old"),
            Credentials::Token("a.b.c"),
        ] {
            assert_eq!(answer(nobody).await, Ok(Code::Unauthenticated), "{path} {nobody:?}");
        }
        for wrong in ["member/1", "robot/1"] {
            assert_eq!(answer(Credentials::Certificate(wrong)).await, Ok(Code::Unauthenticated), "{path} {wrong}");
        }
        for refused in [Credentials::Expired("user/admin"), Credentials::OtherAuthority("user/admin")] {
            assert!(answer(refused).await.is_err(), "{path} {refused:?}: the handshake fails");
        }
        let stranger = answer(Credentials::Certificate("user/nobody")).await;
        // Everybody may ask about itself. Renew and Abandon are checked for each item, and these have none.
        let about_itself = path.contains("AccessService") || path.ends_with("/Renew") || path.ends_with("/Abandon");
        assert_eq!(stranger == Ok(Code::PermissionDenied), !about_itself, "{path}: {stranger:?}");
        let admin = answer(Credentials::Certificate("user/admin")).await.expect("connected");
        assert!(!matches!(admin, Code::Unauthenticated | Code::PermissionDenied), "{path}: {admin:?}");
    }
    assert_eq!(
        replica
            .open(&addr, Credentials::Nothing, "/tenure.v1.Secret/Method", &[])
            .await
            .expect("connected")
            .code()
            .await,
        Code::Unauthenticated,
        "strangers do not learn which methods exist"
    );

    // The peer port is for members (Consul's CVE-2021-37219), and the HTTP port for whom the policy names.
    let peer = async |credentials| {
        let opened = replica.open(&replica.addresses.peer, credentials, "/tenure.peer.v1.PeerService/Hello", &[]).await;
        match opened {
            Ok(mut answers) => answers.code().await == Code::Ok,
            Err(_) => false,
        }
    };
    assert!(!peer(Credentials::Nothing).await && !peer(Credentials::Certificate("user/admin")).await);
    assert!(peer(Credentials::Certificate("member/2")).await);
    replica.stop().await;
}

#[tokio::test]
async fn what_went_wrong_elsewhere_does_not_here() {
    let replica = Secured::start().await;
    let denied = |answer: Result<Answer, Status>| answer.is_err_and(|error| error.code() == Code::PermissionDenied);

    // etcd's GHSA-rfx7-8w68-q57q: a right was checked for the outer operation and not for the nested one.
    let hold = v1::DeclaredHold {
        holder: "x".into(),
        duration: Some(prost_types::Duration { seconds: 9, nanos: 0 }),
        ..Default::default()
    };
    let put = v1::PutRequest { namespace: "shared".into(), name: "a".into(), hold: Some(hold), ..Default::default() };
    let alice = Credentials::Certificate("user/alice");
    let error =
        replica.call::<v1::PutResponse>(alice, "LeaseService/Put", &put).await.expect_err("a hold needs `acquire`");
    assert_eq!(error.code(), Code::PermissionDenied);
    let plain = v1::PutRequest { hold: None, ..put };
    replica.call::<v1::PutResponse>(alice, "LeaseService/Put", &plain).await.expect("`put` alone is hers");

    // etcd's GHSA-xg4h-6gfc-h4m8: a watch from a key on saw everything above it.
    let watch = v1::WatchRequest { namespace: "team".into(), ..Default::default() };
    let error = replica.call::<v1::WatchResponse>(alice, "LeaseService/Watch", &watch).await.expect_err("all names");
    assert_eq!(error.code(), Code::PermissionDenied);
    let one = v1::WatchRequest { name: "app-1".into(), ..watch };
    replica.call::<v1::WatchResponse>(alice, "LeaseService/Watch", &one).await.expect("one name");
    for request in [
        v1::ListRequest { all_namespaces: true, ..Default::default() },
        v1::ListRequest { namespace: "team".into(), ..Default::default() },
    ] {
        let error = replica.call::<v1::ListResponse>(alice, "LeaseService/List", &request).await.expect_err("a list");
        assert_eq!(error.code(), Code::PermissionDenied, "it is refused, and not thinned");
    }

    // etcd's CVE-2023-32082 and CVE-2026-44283: the name of a key could be learnt from the lease that it was tied to.
    let secret = match replica.acquire("admin", "secret", |_| {}).await {
        Ok(Answer::Granted(granted)) => granted.lease.expect("a lease").token,
        other => panic!("{other:?}"),
    };
    let named = v1::RenewItem { token: secret, namespace: "team".into(), name: "secret".into(), ..Default::default() };
    for item in [named.clone(), v1::RenewItem { token: secret, ..Default::default() }] {
        let Renewed::Lost(lost) = replica.renew("alice", item).await else { panic!("it is not hers") };
        assert_eq!((lost.reason(), &*lost.holder), (EndReason::UnknownToken, ""), "as if there were no such token");
    }
    assert!(matches!(replica.renew("admin", named).await, Renewed::Renewed(_)));

    // The SDK finds replicas by leases that only replicas may write.
    assert!(denied(replica.acquire("admin", "tenured-x", |request| request.namespace = "tenure-system".into()).await));
    let list = v1::ListRequest { namespace: "tenure-system".into(), ..Default::default() };
    replica.call::<v1::ListResponse>(alice, "LeaseService/List", &list).await.expect("everybody may read them");
    replica.stop().await;
}

#[tokio::test]
async fn token_and_holder_name_are_public_and_give_away_no_hold() {
    let replica = Secured::start().await;
    let token = replica.hold("alice", "app-1").await;
    assert!(matches!(replica.renew("bob", v1::RenewItem { token, ..Default::default() }).await, Renewed::Lost(_)));
    let release = v1::ReleaseRequest { namespace: "team".into(), name: "app-1".into(), token, ..Default::default() };
    let bob = Credentials::Certificate("user/bob");
    let released: v1::ReleaseResponse = replica.call(bob, "LeaseService/Release", &release).await.expect("an answer");
    assert_eq!(released.outcome(), v1::release_response::Outcome::NotHolder);
    let taken = replica.acquire("bob", "app-1", |request| request.reclaim = true).await;
    assert!(matches!(taken, Ok(Answer::Denied(_))), "the holder name of another principal: {taken:?}");
    let other = replica.acquire("bob", "other", |_| {}).await;
    assert!(other.is_err_and(|error| error.code() == Code::PermissionDenied));
    replica.stop().await;
}

#[tokio::test]
async fn caller_learns_who_it_is_and_what_it_may_do() {
    let replica = Secured::start().await;
    let robot = Credentials::Token("tnr_ci");
    let me: v1::WhoAmIResponse =
        replica.call(robot, "AccessService/WhoAmI", &v1::WhoAmIRequest {}).await.expect("an answer");
    assert_eq!((&*me.principal, &me.groups[..]), ("user:robot", &["group:ci".to_owned()][..]));
    assert_eq!(me.policy_digest.len(), 16);
    let check = async |name: &str| {
        let request = v1::CheckAccessRequest {
            verb: v1::check_access_request::Verb::Acquire.into(),
            namespace: "team".into(),
            name: name.into(),
            ..Default::default()
        };
        let answer: v1::CheckAccessResponse =
            replica.call(robot, "AccessService/CheckAccess", &request).await.expect("an answer");
        (answer.allowed, answer.explanation)
    };
    assert_eq!(check("app-1").await, (true, "role team allows it".into()));
    assert_eq!(check("db").await, (false, "no role of user:robot allows acquire for team/db".into()));

    let mut answers = Vec::new();
    for _ in 0..9 {
        let asked = replica.call::<v1::WhoAmIResponse>(
            Credentials::Token("tnr_busy"),
            "AccessService/WhoAmI",
            &v1::WhoAmIRequest {},
        );
        answers.push(asked.await.map(drop).map_err(|error| error.code()));
    }
    assert!(answers[..3].iter().all(Result::is_ok) && answers.contains(&Err(Code::ResourceExhausted)), "{answers:?}");
    replica.stop().await;
}

#[tokio::test]
async fn user_has_no_more_connections_than_its_quota() {
    let replica = Secured::start().await;
    let few = Credentials::Token("tnr_few");
    let watch = v1::WatchRequest { namespace: "shared".into(), ..Default::default() }.encode_to_vec();
    let open = async || {
        let path = "/tenure.v1.LeaseService/Watch";
        let mut watching = replica.open(&replica.addresses.client, few, path, &watch).await.expect("connected");
        watching.next::<v1::WatchResponse>().await.map(|_| watching)
    };
    let (first, _second) = (open().await.expect("the first"), open().await.expect("the second"));
    let refused = open().await.err().expect("a third");
    assert!(refused.message().contains("user:few may have 2 connections"), "{refused}");
    let other = replica.get("alice", "team", "app-1").await.expect_err("there is no such lease");
    assert_eq!(other.code(), Code::NotFound, "another user is served: {other}");
    drop(first);
    while open().await.is_err() {
        // The replica has not noticed yet that the first connection is closed.
    }
    replica.stop().await;
}

#[tokio::test]
async fn streams_and_holds_end_with_the_right_to_them() {
    let replica = Secured::start().await;
    let token = replica.hold("alice", "app-1").await;
    let watch = v1::WatchRequest { namespace: "team".into(), name: "app-1".into(), ..Default::default() };
    let (addr, alice) = (replica.addresses.client.clone(), Credentials::Certificate("user/alice"));
    let path = "/tenure.v1.LeaseService/Watch";
    let mut watching = replica.open(&addr, alice, path, &watch.encode_to_vec()).await.expect("connected");
    watching.next::<v1::WatchResponse>().await.expect("it has begun");

    fs::write(&replica.policy, "this is no policy").expect("written");
    replica.reload.notify_waiters();
    assert!(matches!(replica.renew("alice", v1::RenewItem { token, ..Default::default() }).await, Renewed::Renewed(_)));

    fs::write(&replica.policy, POLICY.replace("\"user:alice\", ", "")).expect("written");
    let ended = loop {
        // The replica may not listen yet.
        replica.reload.notify_waiters();
        let next = watching.next::<v1::WatchResponse>();
        if let Ok(Err(status)) = tokio::time::timeout(Duration::from_millis(100), next).await {
            break status;
        }
    };
    assert_eq!(ended.code(), Code::PermissionDenied, "{ended}");
    let lost = replica.renew("alice", v1::RenewItem { token, ..Default::default() }).await;
    assert!(matches!(&lost, Renewed::Lost(lost) if lost.reason() == EndReason::Revoked), "{lost:?}");

    // Every grant and every refusal is in the audit, and no secret is anywhere.
    let refused = replica.acquire("alice", "app-2", |_| {}).await.expect_err("no right");
    assert!(refused.message().contains("no role of user:alice allows acquire for team/app-2"), "{refused}");
    let _ = replica
        .call::<v1::WhoAmIResponse>(Credentials::Token("tnr_planted"), "AccessService/WhoAmI", &v1::WhoAmIRequest {})
        .await;
    let audit = replica.audit.clone();
    let dir = replica.stop().await;
    let lines: Vec<serde_json::Value> = fs::read_to_string(&audit)
        .expect("the audit")
        .lines()
        .map(|line| serde_json::from_str(line).expect("JSON"))
        .collect();
    let has = |fields: &[(&str, serde_json::Value)]| {
        lines.iter().any(|line| fields.iter().all(|(key, value)| line[key] == *value))
    };
    assert!(has(&[("principal", "user:alice".into()), ("outcome", "GRANTED".into()), ("token", token.into())]));
    assert!(has(&[("principal", "user:alice".into()), ("allowed", false.into()), ("name", "app-2".into())]));
    assert!(has(&[("principal", "user:alice".into()), ("verb", "renew".into()), ("renewals", 1.into())]));
    for secret in ["tnr_planted", "tnr_ci"] {
        let found = std::process::Command::new("grep").args(["-rlF", secret]).arg(dir.path()).output().expect("grep");
        assert_eq!(String::from_utf8_lossy(&found.stdout), "", "{secret} is in a file");
    }
}
