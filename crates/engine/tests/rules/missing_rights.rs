//! Tests that a server reports which permission is missing when it rejects a request.

use atomix_coordination::semaphore::Semaphore;
use atomix_protocol::access::Right;
use atomix_protocol::client::Consistency;
use atomix_protocol::envelope::Envelope;
use atomix_protocol::missing_right::MissingRight;
use atomix_resource::Resource;
use atomix_resource::permissions::op::Remove;
use atomix_resource::permissions::{PATH, Permissions};
use atomix_variables::long::Long;
use atomix_variables::long::op::Watch;

use crate::support::access_rules::{FORBIDDEN, opening, rule};
use crate::support::world::World;

fn lacks(right: Right, path: &str) -> MissingRight {
    MissingRight::new("team", right, path)
}

#[test]
fn a_refused_client_learns_the_right_and_nothing_about_the_path() {
    let (mut world, permissions) = World::with_rules(1, |_| ());
    world.permit(permissions, "team", Right::Read, "/read");
    world.permit(permissions, "team", Right::Write, "/write");
    world.open(permissions.client, Long::KIND, "/used");
    let team = world.named("team");
    for (body, missing) in [
        (opening(Long::KIND, "/read/new"), lacks(Right::Write, "/read/new")),
        (opening(Long::KIND, "/used"), lacks(Right::Read, "/used").with_right_to_change(Right::Write)),
        (opening(Long::KIND, "/free"), lacks(Right::Read, "/free").with_right_to_change(Right::Write)),
        (opening(Semaphore::KIND, "/used"), lacks(Right::Read, "/used").with_right_to_change(Right::Own)),
        (opening(Permissions::KIND, PATH), lacks(Right::Manage, "/")),
    ] {
        assert_eq!(world.command(team, body), FORBIDDEN);
        assert_eq!(world.clients[team].core.missing_right(), Some(&missing));
    }
    assert_eq!(world.query(team, Envelope::Exists("/a".into()).encode(), Consistency::Causal), FORBIDDEN);
    assert_eq!(world.clients[team].core.missing_right(), Some(&lacks(Right::Read, "/a")));

    let watched = world.open(team, Long::KIND, "/write/n");
    world.command(team, watched.body(&Watch {})).expect("allowed");
    assert_eq!(world.call(permissions, &Remove { rules: rule("team", Right::Write, "/write") }), Ok(true));
    world.denial(team);
    assert_eq!(world.clients[team].core.missing_right(), Some(&lacks(Right::Read, "/write/n")));

    world.permit(permissions, "anonymous", Right::Read, "/read");
    let anonymous = world.client(None);
    assert_eq!(world.command(anonymous, opening(Long::KIND, "/used")), FORBIDDEN);
    let missing = world.clients[anonymous].core.missing_right().expect("a rule would help");
    assert_eq!((missing.client(), missing.path()), ("anonymous", "/used"));
    assert_eq!((missing.right(), missing.right_to_change()), (Right::Read, Some(Right::Write)));
}
