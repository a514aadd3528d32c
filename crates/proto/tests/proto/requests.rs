//! Checks the traits that the build script implements for requests.

use pi_proto::requests::Regional;
use pi_proto::secrets::v1::{CreateRequest, DeleteRequest};

#[test]
fn a_request_reports_its_region_and_whether_it_is_a_dry_run() {
    for validate_only in [false, true] {
        let create = CreateRequest { region: "eu".into(), validate_only, ..Default::default() };
        assert_eq!((create.region(), create.validate_only()), ("eu", validate_only));
    }
    assert!(!DeleteRequest::default().validate_only());
}
