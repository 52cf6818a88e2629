//! Headers that have a field twice. The last value counts, as in Java's map.

use crate::world::World;
use protocol::request_code::RequestCode;
use protocol::response_code::ResponseCode;

#[test]
fn a_send_runs_on_the_core_of_its_last_queue_id() {
    let world = World::on_cores(2, "", &[]);
    for (first, last) in [(0, 1), (1, 0)] {
        let [first_text, last_text] = [first, last].map(|queue_id: i64| queue_id.to_string());
        let keys = ["a", "b", "c", "d", "e", "f", "g", "h", "e"];
        let values = ["p", "T", "TBW102", "4", &first_text, "0", "1", "0", &last_text];
        let fields: Vec<_> = keys.into_iter().zip(values).collect();
        let response = world.request(RequestCode::SEND_MESSAGE_V2, &fields, b"body");
        assert_eq!(response.code(), ResponseCode::SUCCESS, "{}", response.remark());
        assert_eq!(response.number("queueId"), last);
    }
}
