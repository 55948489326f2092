//! `cluster set` and `node set`.

use crate::{context::Context, exit::Failure, output::Details, views::node::overcommit, wait};
use waifud_api::{node::Node, settings::SettingsUpdate};
use waifud_model::{
    hardware::TimeZone,
    name::NodeName,
    size::ByteSize,
    time::{seconds_in, with_unit},
};

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// With running, stopped VMs take no memory, and a start that does not fit is refused
    #[arg(long, value_name = "all|running", value_parser = ["all", "running"], hide_possible_values = true)]
    count_memory: Option<String>,
    /// Let the disks in a pool add up to so many times its capacity: 1 to 100
    #[arg(long, value_name = "FACTOR", value_parser = factor)]
    overcommit_disk: Option<u32>,
}

fn factor(text: &str) -> Result<u32, &'static str> {
    text.parse().ok().filter(|factor| (1..=100).contains(factor)).ok_or("give a whole number from 1 to 100")
}

pub(super) fn seconds(text: &str) -> Result<u32, &'static str> {
    seconds_in(text).ok_or("give a time with its unit, such as 10m")
}

impl Args {
    fn update(&self, time_zone: Option<TimeZone>) -> SettingsUpdate {
        let running_only = self.count_memory.as_ref().map(|word| word == "running");
        SettingsUpdate { time_zone, running_only, overcommit_disk: self.overcommit_disk, ..SettingsUpdate::default() }
    }

    fn warn(&self, context: &Context) {
        if self.overcommit_disk > Some(1) {
            context
                .hint("warning: when a pool fills, its VMs are paused. doctor and an alert warn when less than a fifth is free");
        }
    }

    /// Takes the factor from the request, because the answering node may not have applied it yet.
    fn name_pools_over_the_limit(&self, context: &Context, Node { name, pools, .. }: &Node) {
        let Some(factor) = self.overcommit_disk else { return };
        for pool in pools {
            let limit = ByteSize::bytes(pool.capacity.as_bytes().saturating_mul(factor.into()));
            if pool.allocated > limit {
                context.hint(&format!(
                    "warning: pool {} of {name} has {} allocated, over its limit of {limit}; it takes no more disks",
                    pool.name, pool.allocated
                ));
            }
        }
    }
}

pub(super) async fn of_cluster(
    context: &Context,
    zone: Option<TimeZone>,
    heal_after: Option<u32>,
    args: Args,
) -> Result<(), Failure> {
    let update = SettingsUpdate { heal_after, ..args.update(zone) };
    let settings = context.value(if update == SettingsUpdate::default() {
        context.client.cluster_settings().await?
    } else {
        wait::accepted(context.client.set_cluster(&update)).await?
    });
    args.warn(context);
    if update.time_zone.is_some() {
        context.hint(
            "schedules with --at follow this zone now; their retention also counts the earlier one for seven days",
        );
    }
    for node in context.value(context.client.nodes().await?).iter().filter(|node| !node.witness) {
        args.name_pools_over_the_limit(context, node);
        let own = node.overcommit.unwrap_or_else(|| waifud_model::cluster_settings::Overcommit::default().into());
        if own != settings.overcommit {
            context.hint(&format!("on {}, {}", node.name, overcommit(own)));
        }
    }
    context.out.one(&settings, |_| {
        Details::default()
            .with("time zone", &settings.time_zone)
            .with("overcommit", overcommit(settings.overcommit))
            .with_some("heal after", settings.heal_after.map(with_unit))
            .with_some("IPv6", settings.ipv6.then_some("on"))
    })
}

pub(super) async fn of_node(context: &Context, name: &NodeName, args: Args) -> Result<(), Failure> {
    let update = args.update(None);
    if update == SettingsUpdate::default() {
        return Err(Failure::Usage("say what to change: --count-memory or --overcommit-disk".to_owned()));
    }
    let set = context.value(wait::accepted(context.client.set_node(name, &update)).await?);
    context.progress.done(&format!("{name} is changed"), &overcommit(set));
    args.warn(context);
    if let Ok(node) = context.client.node(name).await {
        args.name_pools_over_the_limit(context, &node.value);
    }
    Ok(())
}
