//! Who fetched a secret: the list of readers, and the generation in audit records.

use pi_proto::admin::v1::Role;
use pi_proto::secrets::v1::readers_client::ReadersClient;
use pi_proto::secrets::v1::{ListReadersRequest, ListReadersResponse};
use tonic::{Code, Request, Status};

use crate::harness::*;

fn of(name: &str) -> ListReadersRequest {
    ListReadersRequest { region: REGION.into(), name: name.into(), ..Default::default() }
}

async fn list(node: &Harness, request: Request<ListReadersRequest>) -> Result<ListReadersResponse, Status> {
    Ok(ReadersClient::new(node.channel.clone()).list_readers(request).await?.into_inner())
}

/// Method and generation of each of this credential's rows.
fn reads<'a>(listed: &'a ListReadersResponse, holder: &Holder) -> Vec<(&'a str, u64)> {
    let own = listed.readers.iter().filter(|it| it.access_key_id == holder.id.as_str());
    let mut reads: Vec<_> = own.map(|it| (it.method.as_str(), it.generation)).collect();
    reads.sort_unstable();
    reads
}

#[tokio::test]
async fn each_credential_and_method_has_its_last_generation() {
    let node = Harness::start().await;
    let image = node.create("db").await.unwrap().secret.unwrap().registries.remove(0);
    let early = stored(&node, &[Role::Accessor], None).await;
    let late = stored(&node, &[Role::Accessor], None).await;
    let refused = stored(&node, &[Role::MetadataReader], None).await;

    node.secrets().access(early.sign(access_request("db"))).await.unwrap();
    node.secrets().access(late.sign(access_request("db"))).await.unwrap();
    node.set_password("db", "second").await;
    node.secrets().access(late.sign(access_request("db"))).await.unwrap();
    node.secrets().access_image(late.sign(image_request(&image, &[]))).await.unwrap();
    node.secrets().access(refused.sign(access_request("db"))).await.unwrap_err();

    let listed = list(&node, tenant("acme", of("db"))).await.unwrap();
    assert_eq!((listed.generation, listed.readers.len()), (2, 3), "{listed:?}");
    assert_eq!(reads(&listed, &early), [("Access", 1)]);
    assert_eq!(reads(&listed, &late), [("Access", 2), ("AccessImage", 2)]);
    assert!(listed.readers.iter().all(|it| it.uid == listed.uid && it.time_ms >= listed.complete_since_ms));

    wait_for_record(&node, ["tenant:acme/ci", "access_secret", "PERMISSION_DENIED"]).await;
    let records = records(&node);
    let generations = |field: &str, value: &str| -> Vec<_> {
        let found = records.iter().filter(|it| it[field] == value);
        found.map(|it| it["generation"].as_u64().unwrap()).collect()
    };
    assert_eq!(generations("access_key", early.id.as_str()), [1]);
    assert_eq!(generations("access_key", late.id.as_str()), [1, 2, 2]);
    assert_eq!(generations("action", "create_secret"), [1]);
    assert_eq!(generations("action", "update_secret"), [2]);
}

#[tokio::test]
async fn only_the_tenants_auditor_sees_readers_also_after_a_delete() {
    let node = Harness::start().await;
    node.create("db").await.unwrap();
    node.access("db").await.unwrap();
    let member = stored(&node, &[Role::Writer, Role::MetadataReader, Role::Accessor], None).await;

    let elsewhere = ListReadersRequest { namespace: "prod".into(), ..of("db") };
    for (request, code) in [
        (member.sign(of("db")), Code::PermissionDenied),
        (operator(of("db")), Code::PermissionDenied),
        (tenant("other", of("db")), Code::NotFound),
        (tenant("acme", elsewhere), Code::NotFound),
        (tenant("acme", of("Not a name")), Code::InvalidArgument),
    ] {
        assert_eq!(refusal(list(&node, request).await).code, code);
    }

    node.delete("db").await;
    let auditor = stored(&node, &[Role::Auditor], None).await;
    let deleted = list(&node, auditor.sign(of("db"))).await.unwrap();
    assert_eq!((deleted.readers.len(), deleted.generation), (1, 0));
    assert_ne!(deleted.readers[0].uid, deleted.uid);
    node.create("db").await.unwrap();
    let created = list(&node, tenant("acme", of("db"))).await.unwrap();
    assert_ne!(created.readers[0].uid, created.uid);
}

#[tokio::test]
async fn readers_outlast_a_restart_and_since_leaves_out_earlier_ones() {
    let node = Harness::start().await;
    node.create("db").await.unwrap();
    node.access("db").await.unwrap();

    let node = node.restart().await;
    let listed = retry("list the readers", || list(&node, tenant("acme", of("db")))).await;
    let [reader] = &listed.readers[..] else { panic!("{listed:?}") };
    assert!(reader.uid == listed.uid && listed.complete_since_ms <= reader.time_ms, "{listed:?}");

    let since_ms = reader.time_ms + 1;
    let later = list(&node, tenant("acme", ListReadersRequest { since_ms, ..of("db") })).await.unwrap();
    assert_eq!((later.readers.len(), later.complete_since_ms), (0, since_ms));
}

#[tokio::test]
async fn a_new_leader_lists_the_old_leaders_reads_or_names_it_as_missing() {
    let mut nodes = three_steady().await;
    let first = take_leader(&mut nodes).await;
    first.create("db").await.unwrap();
    let once = stored(&first, &[Role::Accessor], None).await;
    let twice = stored(&first, &[Role::Accessor], None).await;
    first.secrets().access(once.sign(access_request("db"))).await.unwrap();
    first.secrets().access(twice.sign(access_request("db"))).await.unwrap();

    depose(&first, &nodes).await;
    let second = take_leader(&mut nodes).await;
    second.set_password("db", "second").await;
    second.secrets().access(twice.sign(access_request("db"))).await.unwrap();
    let listed = list(&second, tenant("acme", of("db"))).await.unwrap();
    assert_eq!((reads(&listed, &once), reads(&listed, &twice)), (vec![("Access", 1)], vec![("Access", 2)]));
    assert!(listed.complete_since_ms > 0 && listed.unanswered_nodes.is_empty(), "{listed:?}");

    let stopped = first.member.id;
    first.stop().await.unwrap();
    let listed = list(&second, tenant("acme", of("db"))).await.unwrap();
    assert_eq!((listed.readers.len(), listed.complete_since_ms), (1, 0));
    assert_eq!(listed.unanswered_nodes, [stopped]);
}
