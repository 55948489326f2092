//! A method with a boxed future behaves like an `async fn`.

use std::{
    fmt::Display,
    sync::Arc,
    task::{Context, Poll, Waker},
};
use waifud_macros::async_trait;

#[async_trait]
trait Counter: Send + Sync + 'static {
    async fn count(self: Arc<Self>, _: Arc<Plain>, of: &Arc<Plain>) -> Box<dyn Display> {
        Box::new(Arc::strong_count(of))
    }
}

struct Plain;

impl Counter for Plain {}

#[test]
fn unused_arguments_live_as_long_as_the_call() {
    let plain = Arc::new(Plain);
    let counter: Arc<dyn Counter> = plain.clone();
    let mut call = counter.count(plain.clone(), &plain);
    let count = call.as_mut().poll(&mut Context::from_waker(Waker::noop()));
    assert_eq!(count.map(|count| count.to_string()), Poll::Ready("3".to_owned()));
    assert_eq!(Arc::strong_count(&plain), 1);
}
