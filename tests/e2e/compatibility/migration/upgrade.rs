//! The last release's program on a migrated folder. Run it with `make upgrade-test`.

use super::ReleasedNode;
use crate::compatibility::upgrade::old_program;

#[test]
#[ignore = "needs the last release's program: run `make upgrade-test`"]
fn the_last_release_refuses_a_migrated_folder() {
    let mut node = ReleasedNode::unpack();
    node.assert_serves_its_tasks();

    node.start(old_program().as_ref());
    node.wait_for_log("format-6-needs-causeway-0.6");
    assert!(!node.process.as_mut().unwrap().wait().unwrap().success());

    node.assert_serves_its_tasks();
}
