//! Tests of transaction closures that also write to a legacy map outside of their transaction, from another
//! thread.

use atomix_resource::{ResourceError, Transaction, TransactionError};

use super::*;

type Map = DistributedMap<String, u8>;

#[test]
fn a_map_of_the_first_release_tells_harmful_writes_from_harmless_ones() {
    let session = loopback().session();
    let old = map::<u8>(&session);
    ready(old.put("read", &0)).unwrap();
    ready(old.put("other", &0)).unwrap();
    let run = |write: &(dyn Fn(&Map) -> Result<(), TransactionError> + Sync)| {
        ready(Transaction::run(async |txn| {
            old.within(&txn).get("read").await?;
            old.within(&txn).len().await?;
            let clone = old.clone();
            std::thread::scope(|scope| scope.spawn(|| write(&clone)).join().unwrap())?;
            old.within(&txn).put("other", &9);
            Ok(())
        }))
    };
    let nested = |old: &Map, key: &str| {
        let txn = Transaction::new();
        old.within(&txn).put(key, &1);
        ready(txn.commit()).map(drop)
    };
    assert_eq!(run(&|old| nested(old, "other")), Ok(()));
    for key in ["read", "new"] {
        let refused = run(&|old| nested(old, key)).unwrap_err();
        assert!(
            refused.is_not_done() && refused.to_string().contains("this nested transaction"),
            "{refused}"
        );
    }
    assert_eq!(ready(old.entries()), Ok(vec![("read".into(), 0), ("other".into(), 9)]));

    let plain = |old: &Map| {
        assert_eq!(ready(old.remove("read")), Ok(Some(0)), "the closure runs once");
        Ok(())
    };
    let ended = run(&plain);
    assert!(matches!(ended, Err(TransactionError::Resource(ResourceError::PartlyDone(_)))), "{ended:?}");
}
