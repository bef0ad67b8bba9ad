//! Tests `atomix group`.

use crate::support::process::{Process, start};
use crate::support::run::run;
use crate::support::servers::cluster;

const GROUP: &str = "services/web";

async fn member(all: &str, data: &[&str]) -> Process {
    let join = ["group", "join", GROUP, "--id", "web-1", "--cluster", all, "--data"];
    let command = ["--", "sh", "-c", "echo \"I am $ATOMIX_MEMBER_ID of $ATOMIX_GROUP_PATH\"; cat"];
    let mut member = start(&[&join[..], data, &command].concat());
    assert_eq!(member.line().await, "I am web-1 of services/web");
    member
}

#[tokio::test]
async fn a_member_comes_with_its_command_and_stays_until_it_is_removed() {
    let (cluster, all) = cluster(1).await;
    let mut watch = start(&["group", "watch", "/services/web", "--cluster", &all]);
    watch.says("watching /services/web").await;
    let first = member(&all, &["-5", "--json"]).await;
    assert_eq!(watch.line().await, "joined\tweb-1\talive\t-5");
    let mut second = member(&all, &["10.0.0.8:80"]).await;
    first.ended().await.check(5, &["services/web was lost", "another process joined as the same member"]);
    assert_eq!(watch.line().await, "changed\tweb-1\talive\t10.0.0.8:80");
    let list = run(&["group", "list", GROUP, "--cluster", &all]).await;
    assert_eq!(list.out, "member  status  data\nweb-1   alive   10.0.0.8:80\n");

    second.close_stdin();
    second.ended().await.check(0, &[]);
    assert_eq!(watch.line().await, "changed\tweb-1\tdead\t10.0.0.8:80");
    let remove = ["group", "remove", GROUP, "web-1", "--cluster", &all];
    run(&remove).await.check(0, &[]);
    assert_eq!(watch.line().await, "left\tweb-1\tgone\t10.0.0.8:80");
    run(&remove).await.check(1, &["services/web has no member `web-1`"]);
    run(&["delete", GROUP, "--cluster", &all]).await.check(0, &[]);
    watch.ended().await.check(1, &["/services/web was deleted"]);

    run(&["map", "get", GROUP, "key", "--cluster", &all]).await.check(1, &["no key"]);
    run(&["exists", GROUP, "--cluster", &all]).await.check(1, &["nothing"]);
    cluster.stop().await.expect("stopped");
}
