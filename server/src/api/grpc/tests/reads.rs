//! Lists, the leases that watches begin with, and histories, all while leases change.

use super::*;

impl Replica {
    async fn put(&mut self, name: &str, label: &str) {
        let labels = [("l".to_owned(), label.to_owned())].into();
        self.leases.put(v1::PutRequest { name: name.into(), labels, ..Default::default() }).await.expect("a put");
    }

    /// Creates more leases than are listed at once; every third has the label `a`.
    async fn fill(&mut self) -> Vec<String> {
        let names: Vec<String> = (0..250).map(|n| format!("l{n:03}")).collect();
        for (n, name) in names.iter().enumerate() {
            self.put(name, if n % 3 == 0 { "a" } else { "b" }).await;
        }
        names
    }
}

#[tokio::test]
async fn pages_of_a_large_list_are_complete_whatever_changes_in_between() {
    within(async {
        let mut replica = Replica::start().await;
        let names = replica.fill().await;
        for (selector, step) in [("", 1), ("l=a", 3)] {
            let mut request = v1::ListRequest { label_selector: selector.into(), page_size: 40, ..Default::default() };
            let mut seen = Vec::new();
            let mut revisions = std::collections::BTreeSet::new();
            loop {
                let page = replica.leases.list(request.clone()).await.expect("a page").into_inner();
                revisions.insert(page.header.expect("a header").revision);
                assert!(page.leases.len() == 40 || page.next_page_token.is_empty(), "only the last page is not full");
                seen.extend(page.leases.into_iter().map(|lease| lease.name));
                // One lease that comes next in order, and one that comes last.
                replica.put("l0001", "a").await;
                replica
                    .leases
                    .delete(v1::DeleteRequest { name: "l249".into(), ..Default::default() })
                    .await
                    .expect("it was there");
                replica.put("l249", "a").await;
                if page.next_page_token.is_empty() {
                    break;
                }
                request.page_token = page.next_page_token;
            }
            assert_eq!(revisions.len(), 1);
            seen.retain(|name| name != "l0001" && name != "l249");
            let expected: Vec<&String> = names[..249].iter().step_by(step).collect();
            assert_eq!(seen.iter().collect::<Vec<_>>(), expected);
        }
        replica.stop().await;
    })
    .await;
}

#[tokio::test]
async fn watch_that_is_read_late_begins_with_its_first_leases_and_has_no_gap() {
    within(async {
        let mut replica = Replica::start().await;
        let names = replica.fill().await;
        let mut watch = replica
            .watch(v1::WatchRequest { send_initial: true, label_selector: "l=a".into(), ..Default::default() })
            .await;
        replica.put("l001", "a").await;
        replica.put("new", "a").await;
        let (mut initial, mut bookmark) = (Vec::new(), 0);
        while bookmark == 0 {
            let response = watch.message().await.expect("no error").expect("not at its end");
            assert!(response.events.iter().all(|event| event.r#type() == v1::event::Type::Created));
            initial.extend(response.events.into_iter().map(|event| event.lease.expect("a lease").name));
            bookmark = response.bookmark;
        }
        assert_eq!(initial, names.iter().step_by(3).cloned().collect::<Vec<_>>());
        let mut changes = Vec::new();
        while changes.len() < 2 {
            changes.extend(
                watch
                    .message()
                    .await
                    .expect("no error")
                    .expect("not at its end")
                    .events
                    .into_iter()
                    .map(|event| event.lease.expect("a lease").name),
            );
        }
        assert_eq!(changes, ["l001", "new"]);
        replica.stop().await;
    })
    .await;
}

#[tokio::test]
async fn history_is_consistent_while_a_lease_changes_hands() {
    within(async {
        let mut replica = Replica::start().await;
        replica.hold("db", "first").await;
        let mut leases = replica.leases.clone();
        let changing = tokio::spawn(async move {
            for n in 0..300 {
                let reclaim = v1::AcquireRequest { reclaim: true, ..request("db", "first", 0) };
                let mut answers = leases.acquire(reclaim).await.expect("an answer").into_inner();
                let Answer::Granted(granted) = next(&mut answers).await else { panic!("{n}: it is the same holder") };
                let token = granted.lease.expect("a lease").token;
                if n % 2 == 0 {
                    leases
                        .release(v1::ReleaseRequest { name: "db".into(), token, ..Default::default() })
                        .await
                        .expect("released");
                }
            }
        });
        while !changing.is_finished() {
            let history = replica
                .leases
                .history(v1::HistoryRequest { name: "db".into(), limit: 5, ..Default::default() })
                .await
                .expect("a history")
                .into_inner();
            let revision = history.header.expect("a header").revision;
            let tokens: Vec<u64> = history.holds.iter().map(|hold| hold.token).collect();
            assert!(tokens.is_sorted_by(|newer, older| newer > older), "newest first, none twice: {:?}", history.holds);
            assert!(
                history.holds.iter().all(|hold| hold.token.max(hold.end_revision) <= revision),
                "nothing after {revision}: {:?}",
                history.holds
            );
            assert!(
                history.holds.iter().skip(1).all(|hold| hold.end_revision > 0),
                "one lasts at most: {:?}",
                history.holds
            );
        }
        changing.await.expect("no panic");
        replica.stop().await;
    })
    .await;
}

#[tokio::test]
async fn revision_that_the_cluster_has_not_reached_is_refused_at_once() {
    within(async {
        let mut replica = Replica::start().await;
        let token = replica.hold("db", "a").await.token;
        replica.watch(v1::WatchRequest { after_revision: token, ..Default::default() }).await;
        let unknown = |error: Status| {
            assert_eq!((error.code(), reason(&error)), (Code::OutOfRange, "REVISION_UNKNOWN".into()), "{error}");
            assert!(error.message().contains(&(1_u64 << 52).to_string()), "{error}");
        };
        unknown(
            replica
                .leases
                .watch(v1::WatchRequest { after_revision: 1 << 52, ..Default::default() })
                .await
                .map(drop)
                .unwrap_err(),
        );
        unknown(
            replica
                .leases
                .get(v1::GetRequest { name: "db".into(), min_revision: 1 << 52, ..Default::default() })
                .await
                .map(drop)
                .unwrap_err(),
        );
        replica.stop().await;
    })
    .await;
}
