//! Properties of any sequence of writes.

use proptest::prelude::*;

use super::*;

/// A write of one of a few managers.
#[derive(Clone, Debug)]
struct Write {
    manager: &'static str,
    is_apply: bool,
    metadata: Value,
    spec: Value,
}

fn some_fields(fields: Vec<(&'static str, BoxedStrategy<Value>)>) -> impl Strategy<Value = Value> {
    let fields: Vec<_> = fields
        .into_iter()
        .map(|(name, value)| prop::option::of(value).prop_map(move |value| value.map(|value| (name, value))))
        .collect();
    fields.prop_map(|fields| fields.into_iter().flatten().map(|(name, value)| (name.to_owned(), value)).collect())
}

fn any_write() -> impl Strategy<Value = Write> {
    let text = || prop::sample::select(vec![json!("a"), json!("b")]).boxed();
    let map = || some_fields(vec![("x", text()), ("y", text()), ("z/z", text())]).boxed();
    let owner = |uid: &'static str| {
        text().prop_map(move |name| json!({ "apiVersion": "v1", "kind": "Node", "name": name, "uid": uid })).boxed()
    };
    let owners = (prop::option::of(owner("1")), prop::option::of(owner("2")))
        .prop_map(|(one, two)| one.into_iter().chain(two).collect::<Value>());
    let finalizers = prop::sample::subsequence(vec!["a/a", "b/b", "c/c"], 0..3).prop_shuffle().prop_map(Value::from);
    let metadata = some_fields(vec![
        ("labels", map()),
        ("annotations", map()),
        ("ownerReferences", owners.boxed()),
        ("finalizers", finalizers.boxed()),
    ]);
    let number = (1..4).prop_map(Value::from).boxed();
    let spec = some_fields(vec![
        ("holderIdentity", text()),
        ("leaseDurationSeconds", number.clone()),
        ("leaseTransitions", number),
    ]);
    (prop::sample::select(vec!["m1", "m2", "m3"]), any::<bool>(), metadata, spec)
        .prop_map(|(manager, is_apply, metadata, spec)| Write { manager, is_apply, metadata, spec })
}

impl Write {
    fn run(&self, present: Option<&Value>, force: bool, now: &str) -> Result<Value, Failure> {
        let written = if self.is_apply {
            apply(
                present,
                &with_metadata(configuration(self.spec.clone()), self.metadata.clone()),
                self.manager,
                force,
                now,
            )?
        } else {
            update(present, with_metadata(lease(self.spec.clone()), self.metadata.clone()), self.manager, now)
        };
        Ok(crate::object::normalize(written).unwrap())
    }
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn repeated_write_changes_nothing(writes in prop::collection::vec(any_write(), 1..8)) {
        let mut present = None;
        for write in writes {
            let written = write.run(present.as_ref(), true, T1).unwrap();
            let again = write.run(Some(&written), false, T2).unwrap();
            prop_assert!(unchanged(&written, &again), "{write:?}\n{written}\n{again}");
            prop_assert_eq!(managed_fields(&written), managed_fields(&again));
            present = Some(written);
        }
    }

    #[test]
    fn applied_values_are_there_and_nobody_else_manages_changed_ones(
        writes in prop::collection::vec(any_write(), 1..8),
    ) {
        let mut present: Option<Value> = None;
        for write in writes {
            let written = write.run(present.as_ref(), true, T1).unwrap();
            let no_entries = Vec::new();
            let entries = managed_fields(&written).as_array().unwrap_or(&no_entries);
            for (name, value) in write.spec.as_object().unwrap() {
                prop_assert_eq!(&written["spec"][name], value);
                let before = present.as_ref().map_or(&Value::Null, |present| &present["spec"][name]);
                let field = format!("/fieldsV1/f:spec/f:{name}");
                let own_it = entries.iter().filter(|entry| entry.pointer(&field).is_some());
                let managers: Vec<&Value> = own_it.map(|entry| &entry["manager"]).collect();
                // There are no managers as long as no field was ever set by its creator or by server-side apply.
                if before != value && !entries.is_empty() {
                    prop_assert_eq!(managers, [write.manager]);
                }
            }
            present = Some(written);
        }
    }

    #[test]
    fn apply_without_force_fails_or_does_what_force_does(writes in prop::collection::vec(any_write(), 1..8)) {
        let mut present = None;
        for write in writes {
            let forced = write.run(present.as_ref(), true, T1).unwrap();
            match write.run(present.as_ref(), false, T1) {
                Ok(written) => prop_assert_eq!(&written, &forced),
                Err(failure) => prop_assert_eq!(failure.code, 409),
            }
            present = Some(forced);
        }
    }
}
