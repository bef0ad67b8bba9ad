//! Tests `atomix topic`.

use crate::support::process::start;
use crate::support::run::run;
use crate::support::servers::cluster;

async fn publish(all: &str, arguments: &[&str]) {
    let ended = run(&[&["topic", "publish", "/news", "--cluster", all], arguments].concat()).await;
    ended.check(0, &[]);
    assert_eq!(ended.out, "2\n", "two follow it");
}

#[tokio::test]
async fn a_message_reaches_all_who_follow() {
    let (cluster, all) = cluster(1).await;
    let follow = ["topic", "follow", "/news", "--cluster", &all];
    let mut text = start(&follow);
    let mut json = start(&[&follow[..], &["--json"]].concat());
    text.says("following /news").await;
    json.says("following /news").await;

    publish(&all, &["Hello\nworld!"]).await;
    publish(&all, &["{\"degrees\":-5}", "--json", "--atomic"]).await;
    publish(&all, &["-5"]).await;
    assert_eq!([text.line().await, json.line().await], ["Hello\\nworld!", "\"Hello\\nworld!\""]);
    assert_eq!([text.line().await, json.line().await], ["{\"degrees\":-5}", "{\"degrees\":-5}"]);
    assert_eq!([text.line().await, json.line().await], ["-5", "\"-5\""]);

    run(&["map", "put", "/news", "k", "v", "--cluster", &all])
        .await
        .check(1, &["/news is a topic, not a map"]);
    run(&["delete", "/news", "--cluster", &all]).await.check(0, &[]);
    text.ended().await.check(1, &["/news was deleted"]);
    cluster.stop().await.expect("stopped");
}
