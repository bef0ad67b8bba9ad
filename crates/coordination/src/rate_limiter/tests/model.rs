//! Checks the rate limiter against a model that refills its buckets one millisecond at a time.

use atomix_resource::transaction::{Transaction, TransactionError};
use atomix_resource::{Handle, Sharing};

use super::*;

/// All rates have this period, so the model can count in quarters of a permit.
const PERIOD_MS: u64 = 4;

#[derive(Clone, Default)]
struct Key {
    /// The quarters that were missing after the last charge, that call's limit, and the time since then.
    charge: (u64, u64, u64),
    line: Vec<(Sequence, Call)>,
}

impl Key {
    fn missing(&self, rate: Rate) -> u64 {
        let (missing, limit, age) = self.charge;
        let refill = |limit| (0..age).fold(missing, |missing: u64, _| missing.saturating_sub(limit));
        if refill(limit) == 0 { 0 } else { refill(rate.limit) }
    }

    fn fits(&self, call: Call) -> bool {
        self.missing(call.rate) + call.cost * PERIOD_MS <= call.rate.burst * PERIOD_MS
    }

    fn needed_ms(&self, call: Call) -> u64 {
        if self.line.is_empty() {
            let after =
                |ms| Key { charge: (self.charge.0, self.charge.1, self.charge.2 + ms), line: Vec::new() };
            return (0..10_000).find(|ms| after(*ms).fits(call)).unwrap();
        }
        let costs = self.line.iter().map(|(_, ahead)| ahead.cost).sum::<u64>() + call.cost;
        let needed = self.missing(call.rate) + costs * PERIOD_MS;
        (1..10_000).find(|ms| needed <= call.rate.burst * PERIOD_MS + ms * call.rate.limit).unwrap()
    }
}

#[derive(Clone, Default)]
struct Model {
    keys: [Key; 2],
    charged: Vec<Digest>,
    served: Vec<Sequence>,
    /// Whether the cluster still behaves like 0.2.0.
    is_old: bool,
}

impl Model {
    fn was_charged(&self, call: Call) -> bool {
        call.id.is_some_and(|id| self.charged.contains(&id))
    }

    /// Charges a call if possible, and returns whether it has its permits.
    fn charge(&mut self, number: usize, call: Call) -> bool {
        if !self.was_charged(call) {
            let key = &mut self.keys[number];
            if !key.fits(call) {
                return false;
            }
            key.charge = (key.missing(call.rate) + call.cost * PERIOD_MS, call.rate.limit, 0);
            self.charged.extend(call.id);
        }
        true
    }

    fn serve(&mut self) {
        for number in 0..2 {
            while let Some((request, call)) = self.keys[number].line.first().copied()
                && self.charge(number, call)
            {
                self.keys[number].line.remove(0);
                self.served.push(request);
            }
        }
    }

    fn hurry(&mut self, number: usize, call: Call) {
        for (_, Call { rate, .. }) in &mut self.keys[number].line {
            (rate.limit, rate.burst) = (rate.limit.max(call.rate.limit), rate.burst.max(call.rate.burst));
        }
        self.serve();
    }

    /// Takes the permits of all calls in one transaction. A rejection must leave no trace, even in the lines.
    fn take_all(&mut self, handle: &Handle<RateLimiter>, calls: [(usize, Call); 2]) {
        let (mut after, transaction) = (self.clone(), Transaction::new());
        let first_rejected = calls.iter().position(|&(number, call)| {
            after.hurry(number, call);
            let is_blocked = !after.was_charged(call) && !after.keys[number].line.is_empty();
            is_blocked || !after.charge(number, call)
        });
        for (_, call) in calls {
            handle.within(&transaction).try_effect("take", &Take { call }, |_| String::new());
        }
        match (ready(transaction.commit()), first_rejected) {
            (Ok(_), None) => *self = after,
            (Err(TransactionError::Refused(part, _)), Some(position)) => {
                assert_eq!(part.number(), position + 1)
            }
            other => panic!("{other:?}"),
        }
    }

    fn leave(&mut self, client: &Client<RateLimiter>, request: Sequence) {
        let lines = self.keys.iter_mut().map(|key| &mut key.line);
        let left: usize = lines.map(|line| line.extract_if(.., |it| it.0 == request).count()).sum();
        assert_eq!(client.run(Leave { request }), left == 1);
    }

    fn settle(&mut self, client: &Client<RateLimiter>, number: usize, call: Call, actual: u64) {
        client.run(Settle { call, actual });
        if !self.was_charged(call) {
            let key = &mut self.keys[number];
            let missing = (key.missing(call.rate) + actual * PERIOD_MS).saturating_sub(call.cost * PERIOD_MS);
            key.charge = (missing, call.rate.limit, 0);
            self.charged.extend(call.id);
        }
    }

    fn acquire(&mut self, client: &Client<RateLimiter>, number: usize, call: Call, wait_ms: u64) {
        if !self.is_old {
            self.hurry(number, call);
        }
        let needed_ms = if self.was_charged(call) { 0 } else { self.keys[number].needed_ms(call) };
        let verdict = client.run(Acquire { call, wait_ms });
        if (1..=wait_ms).contains(&needed_ms) {
            assert_eq!(verdict, Verdict::Waiting);
            return self.keys[number].line.push((client.sequence(), call));
        }
        let Verdict::Granted(Ruling { is_permitted, standing }) = verdict else { panic!("{verdict:?}") };
        assert_eq!(is_permitted, needed_ms == 0);
        if is_permitted {
            assert!(self.charge(number, call));
        } else {
            assert_eq!(standing.ready_at(call.rate, call.cost.into()).0 - standing.time.0, needed_ms);
        }
        let key = &self.keys[number];
        let free = (call.rate.burst * PERIOD_MS).saturating_sub(key.missing(call.rate)) / PERIOD_MS;
        assert_eq!(standing.remaining(call.rate, standing.time), if key.line.is_empty() { free } else { 0 });
        let full_after = standing.full_after(call.rate, standing.time);
        assert_eq!(full_after, Duration::from_millis(key.needed_ms(Call { cost: call.rate.burst, ..call })));
    }
}

/// Returns the waiting calls that were permitted since the last time, in order.
fn served(client: &Client<RateLimiter>) -> Vec<Sequence> {
    let mut served = Vec::from_iter(client.events().into_iter().map(|event| match event {
        GrantEvent::Decided { request, verdict: Verdict::Granted(Ruling { is_permitted: true, .. }) } => {
            request
        }
        other => panic!("{other:?}"),
    }));
    served.sort();
    served
}

// Rule: L34
#[test]
fn a_rate_limiter_does_what_its_model_does() {
    let weights =
        [("Acquire", 20), ("Take", 5), ("Settle", 5), ("Leave", 3), ("Advance", 10), ("EndSession", 1)];
    test_histories::check(RateLimiterOperations::LIST, &weights, |setup, steps| {
        let is_old = setup.one_in(3);
        let registry = || if is_old { old_registry() } else { crate::register(Registry::new()) };
        let loopback = Loopback::new(registry()).audit::<RateLimiter>();
        let observer = Client::<RateLimiter>::open(&loopback, &());
        let mut client = Client::<RateLimiter>::open(&loopback, &());
        let joint = ready(Handle::open(&loopback.session(), "/r", &(), Sharing::Shared)).unwrap();
        let mut model = Model { is_old, ..Model::default() };
        for step in steps {
            let number = step.index(2);
            let key = Digest([number as u8; 16]);
            let id = step.one_in(4).then(|| Digest([(2 * step.index(3) + number) as u8; 16]));
            let rate =
                Rate::new(step.pick(&[1, 1, 3, 9]), PERIOD_MS as u32 * MS).with_burst(1 + step.below(4));
            let call = Call { key, rate, cost: 1 + step.below(rate.burst), id };
            let line = &mut model.keys[number].line;
            match step.name {
                "Acquire" => model.acquire(&client, number, call, step.pick(&[0, 0, 5, u64::MAX])),
                "Take" | "Settle" if is_old => {}
                "Take" => {
                    let other = Call { key: Digest([1 - number as u8; 16]), cost: 1, id: None, rate };
                    model.take_all(&joint, [(number, call), (1 - number, other)]);
                }
                "Settle" => model.settle(&client, number, call, step.below(7)),
                "Leave" => {
                    let request = step.request(line.get(step.index(2)).map(|(request, _)| *request));
                    model.leave(&client, request);
                }
                "Reset" => {
                    client.run(Reset { key });
                    model.keys[number].charge = (0, 0, 0);
                }
                "Peek" | "PeekCall" => {
                    let Ruling { is_permitted, standing } = observer.ask(Peek { key, id });
                    assert_eq!(standing.queued, line.iter().map(|(_, call)| u128::from(call.cost)).sum());
                    assert_eq!(is_permitted, model.was_charged(call));
                    assert!(is_old || observer.ask(PeekCall { call }).standing == standing);
                }
                "Advance" => {
                    let time = 1 + step.below(4);
                    loopback.advance(Duration::from_millis(time));
                    for _ in 0..time {
                        model.keys.iter_mut().for_each(|key| key.charge.2 += 1);
                        model.serve();
                    }
                }
                "EndSession" => {
                    loopback.close(client.session());
                    client = Client::open(&loopback, &());
                    model.keys.iter_mut().for_each(|key| key.line.clear());
                }
                // It follows each step.
                "Inspect" => {}
                _ => step.unknown(),
            }
            loopback.snapshot_and_restore(registry());
            loopback.advance(Duration::ZERO);
            model.serve();
            model.served.sort();
            assert_eq!(served(&client), std::mem::take(&mut model.served));
            assert_eq!(
                observer.ask(Inspect {}).waiting,
                model.keys.iter().map(|key| key.line.len() as u64).sum()
            );
        }
        loopback.advance(62 * SECOND);
        assert_eq!(observer.ask(Inspect {}), Inspection::default());
        loopback.assert_undone();
    });
}
