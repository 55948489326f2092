//! Brings memory online that was plugged into a running guest. Most distributions do that by themselves; Debian 12 does not.

use super::{Agent, AgentError};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
struct Block {
    phys_index: u64,
    online: bool,
}

impl Agent<'_> {
    pub async fn has_offline_memory(self) -> Result<bool, AgentError> {
        Ok(!self.offline_blocks().await?.is_empty())
    }

    /// Only [`Self::has_offline_memory`] tells whether that has worked.
    pub async fn use_memory(self) -> Result<(), AgentError> {
        let mut blocks = self.offline_blocks().await?;
        if blocks.is_empty() {
            return Ok(());
        }
        blocks.iter_mut().for_each(|block| block.online = true);
        self.ask::<Value>("guest-set-memory-blocks", json!({ "mem-blks": blocks })).await.map(drop)
    }

    async fn offline_blocks(self) -> Result<Vec<Block>, AgentError> {
        let all: Vec<Block> = self.ask("guest-get-memory-blocks", json!({})).await?;
        Ok(all.into_iter().filter(|block| !block.online).collect())
    }
}
