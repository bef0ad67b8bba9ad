use super::*;

const LONG: Duration = Duration::from_secs(3_600);

/// Reads members, whose ids count from 1. The first one leads. Each is a role (`V`, `L` or `R`) with remarks
/// after colons. Without remarks, it is managed, stable and caught up, and its disk lasts.
pub(super) fn view(voters: usize, members: &str) -> View<'_> {
    let member = |(id, text): (u64, _)| {
        let mut words = str::split(text, ':');
        let kind = match words.next() {
            Some("V") => Voter,
            Some("L") => Learner,
            _ => Reserve,
        };
        let mut member = MemberView {
            id: ServerId(id),
            kind,
            zone: "",
            intent: Intent::Stay,
            disk: Disk::Persistent,
            presence: Presence::Up(LONG),
            is_connected: false,
            was_heard: true,
            is_managed: true,
            is_leader: id == 1,
            is_caught_up: kind != Reserve,
            is_superseded: false,
            has_replacement: false,
            health: Health::Good,
        };
        for word in words {
            match (word, word.parse()) {
                (_, Ok(seconds)) => member.presence = Presence::Gone(Duration::from_secs(seconds)),
                ("new", _) => member.presence = Presence::Up(Duration::ZERO),
                ("recent", _) => member.presence = Presence::Up(LONG / 2),
                ("behind", _) => member.is_caught_up = false,
                ("stop", _) => member.intent = Intent::Stop,
                ("leave", _) => member.intent = Intent::Leave,
                ("fixed", _) => member.is_managed = false,
                ("wiped", _) => member.is_superseded = true,
                ("replaced", _) => member.has_replacement = true,
                ("full", _) => member.health = Health::Full(LONG),
                ("filled", _) => member.health = Health::Full(Duration::ZERO),
                ("loop", _) => member.health = Health::CrashLoop,
                ("E", _) => member.disk = Disk::Ephemeral,
                ("?", _) => member.disk = Disk::Unknown,
                ("hangs", _) => member.is_connected = true,
                ("unheard", _) => member.was_heard = false,
                (zone, _) => member.zone = zone,
            }
        }
        member
    };
    let goal = Goal { voters, standbys: 2, replace_after: Duration::from_secs(30) };
    View { goal, members: (1..).zip(members.split(' ')).map(member).collect(), has_applicant: false }
}

/// Takes steps until none is due, and returns them.
fn settle(view: &mut View) -> Vec<Step> {
    let taken: Vec<Step> = core::iter::from_fn(|| view.take_step()).take(MAX_STEPS).collect();
    assert!(taken.len() < MAX_STEPS, "the policy does not settle: {taken:?}");
    taken
}

#[track_caller]
fn check(voters: usize, members: &str, expected: &str) {
    let word = |(id, kind): (ServerId, Option<MemberKind>)| match kind {
        Some(kind) => format!("{id}{}", &format!("{kind:?}")[..1]),
        None => format!("-{id}"),
    };
    let words = |step: &Step| step.changes().map(word).collect::<Vec<_>>().join("/");
    assert_eq!(settle(&mut view(voters, members)).iter().map(words).collect::<Vec<_>>().join(" "), expected);
}

#[test]
fn a_stable_standby_replaces_a_voter_that_is_gone() {
    check(3, "V V V:29 L", "");
    check(3, "V V V:30 L", "4V/3L 3R");
    check(3, "V V V:30 L:new", "");
    check(3, "V V V:30 L:behind", "");
    check(3, "V V V:30 L:fixed", "");
    check(3, "V V V:30 R", "4L 4V/3L 3R");
    check(3, "V V V:300 L", "4V/3L -3");
    check(3, "V V V:fixed:300 L", "4V/3L");
}

/// hashicorp/consul#5922
#[test]
fn failures_never_lower_the_number_of_voters() {
    check(5, "V V V V:9000 V:9000", "");
    check(3, "V V V:0:wiped", "");
    check(3, "V V V:0:stop", "");
}

#[test]
fn a_lost_disk_is_replaced_at_once() {
    check(3, "V V V:0:wiped L:new", "4V/-3");
    check(3, "V V V L:0:wiped L:new", "-4");
}

#[test]
fn voters_that_stop_hand_over_and_the_leader_does_so_last() {
    check(3, "V:stop V:stop V:stop L:stop L:new R:new R:new", "5V/2L 6L 6V/3L 7L 7V/1L");
    check(3, "V:stop V V:0:stop L", "4V/3L");
    let may_go = |members| view(3, members).may_go(ServerId(1));
    assert!(may_go("V:stop V V") && may_go("V:stop V V L:stop L:0 L:fixed") && may_go("L:stop V V V"));
    assert!(!may_go("V:stop V V R") && !may_go("V:stop V V L:behind") && !may_go("V:stop V V V"));
    assert!(!View { has_applicant: true, ..view(3, "V:stop V V R:stop") }.may_go(ServerId(1)));
}

#[test]
fn members_leave_down_to_one() {
    check(3, "V:leave V:leave V:leave L:leave", "-2 -3 -4");
    check(3, "V V V:leave L:behind", "");
    check(1, "V:leave R", "2L 2V/-1");
    assert!(view(3, "V:leave").may_go(ServerId(1)) && !view(3, "V:leave V").may_go(ServerId(1)));
}

#[test]
fn the_majority_never_depends_on_a_voter_that_leaves() {
    check(3, "V V:leave V:leave L:behind", "-2 -3");
    check(3, "V V V:0:leave L:behind", "-3");
    check(3, "V V:leave V:1", "3L/-2");
    check(3, "V V:leave V:1 L", "4V/-2");
    check(5, "V V V:leave V:1 V:1", "4L/-3");
    check(3, "V V:leave L:full", "-2");
    check(3, "V:leave L:full", "2V/-1");
}

#[test]
fn a_silent_surplus_voter_goes_before_one_that_the_majority_needs() {
    check(3, "V V V:stop V:5 V:5", "5L 3L");
    check(1, "V V:5 V:full", "2L 3L");
    check(1, "V V:5:stop V:E", "");
}

#[test]
fn a_new_server_shortens_the_wait_for_a_silent_member() {
    check(3, "V V V:5:replaced L L:new", "");
    check(3, "V V V:6:replaced L L:new", "4V/3L 3R");
}

#[test]
fn a_healthy_standby_replaces_a_full_or_crashing_voter() {
    check(3, "V V:full V:loop L L", "4V/2L 5V/3L");
    check(3, "V V:filled V:full:fixed L", "");
    check(3, "V V V:full L:filled L:loop L:new", "");
    check(3, "V:full V:full V:full L:full L:full", "");
    check(3, "V:loop V:loop V:loop L:loop L:loop R:loop", "");
    check(3, "V V V:full L:full R", "5L 5V/3L");
    check(3, "V V V:stop L:full L:new", "5V/3L");
    check(3, "V:a V:a V:b L:c:full L:a L:b", "");
    check(3, "V:full V:full V:full L:full L:full L:full L:full R", "");
}

#[test]
fn a_member_that_has_stopped_holds_no_place_of_a_standby() {
    check(3, "V V V L L:0:stop R", "6L 5R");
    check(3, "V V V L:stop L L:new", "4R");
    check(3, "V V V L:0:stop", "");
    check(3, "V V V L:0:stop:replaced", "4R");
}

#[test]
fn the_number_of_voters_follows_the_settings() {
    check(3, "V L", "");
    check(3, "V L L", "2V 3V");
    check(2, "V L", "2V");
    check(3, "V V L:new", "3V");
    check(3, "V L L:full", "");
    check(5, "V V V L L:new", "");
    check(3, "V V V V V", "5L 4L");
    check(3, "V V V V:5 V", "");
    check(3, "V V V V:40 V", "4L 5L 4R");
    check(3, "V V:fixed V:fixed V:fixed V:fixed", "1L");
}

/// canonical/go-dqlite#267
#[test]
fn voters_and_standbys_spread_over_zones() {
    check(3, "V:a V:a V:a L:a L:a R:b R:c", "6L 6V/3L 7L 7V/2L 4R 5R");
    check(3, "V:a V:b V:c:30 L:a L:c", "5V/3L 3R");
    check(3, "V:a V:a V:b L:b", "");
    check(3, "V:a V:a V:a:5 L:b", "");
}

#[test]
fn a_few_members_keep_a_copy() {
    check(3, "V V V R R R", "4L 5L");
    check(3, "V V V L L:29 R", "");
    check(3, "V V V L L:30 R", "6L 5R");
    check(3, "V V V L L L:fixed", "");
    check(3, "V V V L R:recent R", "6L");
    let role = |members| view(3, members).role_of_newcomer();
    assert_eq!([role("V V V L"), role("V V V L L"), role("V V L L")], [Learner, Reserve, Learner]);
    assert_eq!(role("V V V L L:stop"), Learner);
}

#[test]
fn a_full_list_loses_the_member_that_is_gone_longest() {
    let max = " R".repeat(limits::MEMBERS - 7);
    check(3, &format!("V V V L L R:7 R:8{max}"), "-7");
    check(3, &format!("V V V L L R:5 R{max}"), "");
}

#[test]
fn the_forecast_has_the_time_of_each_step() {
    let forecast = view(3, "V V V:10 L").forecast();
    let demotions = forecast.iter().map(|(wait, step)| (wait.as_secs(), step.demote.map(|(_, kind)| kind)));
    assert!(demotions.eq([(20, Some(Some(Learner))), (20, Some(Some(Reserve))), (290, Some(None))]));
}

#[test]
fn the_forecast_includes_the_replacement_of_a_voter_whose_disk_is_full() {
    let forecast = view(3, "V V V:filled L").forecast();
    assert!(forecast.iter().map(|(wait, step)| (wait.as_secs(), step.reason)).eq([(30, Reason::FullDisk)]));
}

#[test]
fn u9_a_voter_that_stops_keeps_the_vote_that_lasting_disks_need() {
    check(3, "V V:stop V:stop L:E L:E", "4V/2L");
    check(3, "V V:9000:stop V:E L:E L:E R:E", "");
    check(3, "V V:9000:unheard V:E L:E", "");
    check(3, "V V:stop V:E L:E R:new", "5L 5V/2L");
    check(3, "V V V:stop V:E V:E", "5L 3L");
    check(1, "V:stop L:E", "");
    let may_go = |members| view(3, members).may_go(ServerId(1));
    assert!(may_go("V:stop V V:E L:E") && !may_go("V:stop V V:E L:E R") && !may_go("V:stop V V R:E"));
}

#[test]
fn u9_the_cluster_shrinks_and_grows_around_a_lasting_majority() {
    check(3, "V V:1:stop V:E:leave", "2L/-3");
    check(5, "V V V:1:stop V:E:1 V:E:leave", "4L/-5");
    check(3, "V R:60:stop L:E L:E", "");
    check(3, "V R:60 L:E L:E", "3V 4V");
    check(3, "V L:E L:E", "2V 3V");
    check(3, "V:E V:E V V V", "2L 1L");
}

#[test]
fn u9_ephemeral_disks_succeed_voters_that_fail_or_leave_or_have_no_majority() {
    for failure in ["full", "loop"] {
        check(3, &format!("V V:{failure} V:E L:E"), "4V/2L");
    }
    check(3, "V V:30 V:E L:E", "4V/2L 2R");
    check(3, "V V:?:30:unheard V:E L:E", "4V/2L 2R");
    check(3, "V V:0:stop:wiped V:E L:E", "4V/-2");
    check(3, "V:stop V:E V:E L:E", "4V/1L");
    check(1, "V:leave L:E", "2V/-1");
    check(3, "V V:leave V:E L:E", "4V/-2");
    check(3, "V V:leave V:E L:E R", "5L 5V/-2");
}

#[test]
fn u9_healthy_lasting_members_get_votes_and_copies_first() {
    check(3, "V:E V:E:new V L L", "4V/2L 5V/1L");
    check(3, "V V V:E L:new L:full L:loop L:behind L:fixed", "");
    check(3, "V V V L:E L:E R", "6L 5R");
    check(3, "V V V L:E L:E L:9000:hangs", "");
    check(3, "V:a V:a V:a L:b:E L:c:E", "");
    check(3, "V:a V:a V:a:E L:b:E", "4V/3L");
    check(3, "V:a V:a V:b:E L:a", "4V/3L");
}

#[test]
fn u9_unknown_disks_rank_between_the_others_and_never_cost_a_zone() {
    check(3, "V V:stop V:E L:E L:?", "5V/2L");
    check(3, "V V:stop V:? L:? R:new", "5L 5V/2L");
    check(3, "V V:stop V:? L:?:a L:?:b L:?:c R:new", "7L 7V/2L 2R 6R");
    check(3, "V V V:? L", "4V/3L");
    check(3, "V:a V:b V:c:? L:a", "");
    check(3, "V:E V:E V:E L:?", "");
    check(3, "V:E V:? V:?:leave L:E", "4V/-3");
}
