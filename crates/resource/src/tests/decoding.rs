//! Tests that every input has a defined result (M2), including malformed operations and corrupt snapshots.

use super::*;

#[test]
fn invalid_operations_are_refused_and_change_nothing() {
    let mut bare = Bare::new();
    let desk = bare.desk(ADA, "/desk");
    let stranger = InstanceId(77);
    let commands = [
        (operation(stranger, 1, &[]), OperationStatus::UnknownInstance, "never opened"),
        (operation(desk, 9, &[]), OperationStatus::UnknownOperation, "not in the list"),
        (operation(desk, 32, &[]), OperationStatus::UnknownOperation, "a query's number"),
        (operation(desk, 0, &[]), OperationStatus::UnknownOperation, "number zero"),
        (operation(desk, 1, &[0]), OperationStatus::Malformed, "left-over bytes"),
        (operation(desk, 2, &[]), OperationStatus::Malformed, "truncated"),
        (operation(desk, 2, &[0x80]), OperationStatus::Malformed, "half a number"),
        (Bytes::new(), OperationStatus::Malformed, "nothing"),
        (Bytes::from_static(&[9, 9]), OperationStatus::Malformed, "no such envelope"),
        (Bytes::from_static(&[2, 1]), OperationStatus::Malformed, "half an envelope"),
    ];
    for (command, refusal, why) in commands {
        let before = bare.snapshot();
        assert_eq!(bare.command(ADA, &command), codec::to_bytes(&refusal), "{why}");
        assert_eq!(bare.snapshot(), before, "{why}");
    }
    let foreign = bare.command(BOB, &operation(desk, 1, &[]));
    assert_eq!(status(&foreign), OperationStatus::UnknownInstance, "an instance of another session");

    let open = OpenResource {
        path: "/new".into(),
        kind: Desk::KIND.into(),
        configuration: Bytes::new(),
        sharing: Sharing::Own,
    };
    let queries = [
        (operation(stranger, 32, &[]), OperationStatus::UnknownInstance, "never opened"),
        (operation(desk, 1, &[]), OperationStatus::UnknownOperation, "a command's number"),
        (operation(desk, 32, &[1]), OperationStatus::Malformed, "left-over bytes"),
        (Envelope::Open(open).encode(), OperationStatus::Malformed, "opening is a command"),
        (Bytes::new(), OperationStatus::Malformed, "nothing"),
    ];
    for (query, refusal, why) in queries {
        assert_eq!(bare.query(ADA, &query), codec::to_bytes(&refusal), "{why}");
    }
}

proptest! {
    // Rule: M2
    #[test]
    fn any_bytes_get_a_reply_and_refused_operations_change_nothing(
        random in proptest::collection::vec(any::<u8>(), 0..40),
        number in 0u16..40,
        framed in any::<bool>(),
    ) {
        let mut bare = Bare::new();
        let desk = bare.desk(ADA, "/desk");
        let random = Bytes::from(random);
        let bytes = match framed {
            true => Envelope::Operation(envelope::Operation { instance: desk, number }, random).encode(),
            false => random,
        };
        let before = bare.snapshot();
        bare.query(ADA, &bytes);
        let reply = bare.command(ADA, &bytes);
        if framed && status(&reply) != OperationStatus::Ok {
            prop_assert_eq!(bare.snapshot(), before);
        }
    }

    #[test]
    fn a_flipped_bit_gives_an_invalid_snapshot_or_another_valid_one(at in any::<proptest::sample::Index>(), bit in 0u8..8) {
        let bare = furnished();
        let mut damaged = bare.snapshot().to_vec();
        let at = at.index(damaged.len());
        damaged[at] ^= 1 << bit;
        let damaged = Bytes::from(damaged);
        if let Ok(restored) = bare.restored(damaged.clone()) {
            prop_assert_eq!(restored.snapshot(), damaged, "the restored state gives other bytes");
        }
    }
}
