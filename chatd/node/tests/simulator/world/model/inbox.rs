//! Reads a whole inbox, as a new device does.

use chat_proto::frame::Body;

use super::*;

impl Play<'_> {
    /// The frames that the tablet gets when it resumes from the oldest event. It stays connected.
    pub(super) async fn read_inbox(&self, who: Who) -> Vec<Body> {
        let (cluster, tablet) = (self.cluster, (who, TABLET));
        let (mut frames, mut head) = (Vec::new(), 0);
        cluster.world().devices.get(tablet).inbox_seq = 0;
        let catch_up = async || {
            cluster.connect(tablet).await.unwrap();
            let received = std::mem::take(&mut cluster.world().devices.get(tablet).received);
            for frame in &received {
                match frame {
                    Body::Welcome(welcome) => head = welcome.inbox_head,
                    Body::Gap(gap) if gap.oldest <= gap.head => {
                        cluster.disconnect(tablet);
                        cluster.world().devices.get(tablet).inbox_seq = gap.oldest - 1;
                    }
                    _ => {}
                }
            }
            frames.extend(received);
            let has_all = cluster.world().devices.get(tablet).inbox_seq >= head;
            has_all
                .then_some(())
                .ok_or_else(|| format!("model: u{who} never resumes"))
        };
        cluster.until(4, catch_up).await;
        frames
    }
}
