//! The routes of the API. Each handler requires a role, parses the request, calls one operation or view, and builds
//! the response.
//!
//! Handlers decide nothing themselves. The required role is an argument type, so a handler cannot forget to check it.

mod agent;
mod apps;
mod backup_settings;
mod backups;
mod batch;
mod catalog;
mod cloud_init;
mod cluster;
pub(crate) mod cluster_metrics;
mod console;
mod describe;
mod devices;
mod discovery;
mod disks;
mod doctor;
mod domains;
mod events;
mod firewall;
mod forwards;
mod health;
mod if_match;
mod imports;
mod migration;
mod net;
mod nodes;
mod objects;
mod openapi;
pub(crate) mod panel;
mod pools;
mod power;
mod replica;
mod schema;
mod session;
mod settings;
mod sign_in;
mod snapshots;
pub(crate) mod sse;
mod sso;
mod tasks;
mod templates;
mod tokens;
mod uploads;
mod usage;
mod vm_verbs;
mod vms;

use crate::{
    app::App,
    request::{conditional, freshness, layers, refusal, witness},
    view::VmList,
};
use axum::{Router, extract::DefaultBodyLimit, middleware::from_fn, middleware::from_fn_with_state};
use std::sync::Arc;
use utoipa::OpenApi as _;
use utoipa_axum::{router::OpenApiRouter, routes};
use waifud_api::paths;

/// Anyone can send these bodies. The longest has a provider's code, of a few KiB.
const SIGN_IN_BODY_MAX: usize = 16 << 10;

/// All API routes, with their OpenAPI description.
fn api(app: &App) -> OpenApiRouter<App> {
    let quick = OpenApiRouter::default()
        .routes(routes!(vms::list, vms::create))
        .routes(routes!(vms::show, vm_verbs::update, vm_verbs::delete))
        .routes(routes!(vm_verbs::start))
        .routes(routes!(vm_verbs::stop))
        .routes(routes!(vm_verbs::reboot))
        .routes(routes!(vm_verbs::boot_cd))
        .routes(routes!(vm_verbs::pause))
        .routes(routes!(vm_verbs::resume))
        .routes(routes!(vm_verbs::rename))
        .routes(routes!(vm_verbs::reinit))
        .routes(routes!(imports::preview))
        .routes(routes!(domains::detach))
        .routes(routes!(cloud_init::show, cloud_init::replace))
        .routes(routes!(snapshots::list_schedules, snapshots::set_schedule))
        .routes(routes!(snapshots::expire_now))
        .routes(routes!(backup_settings::expire_now))
        .routes(routes!(backups::undo_restore))
        .routes(routes!(backups::list))
        .routes(routes!(backups::status))
        .routes(routes!(backup_settings::targets))
        .routes(routes!(disks::unrecorded))
        .routes(routes!(backup_settings::confirm))
        .routes(routes!(backup_settings::schedules, backup_settings::set_schedule))
        .routes(routes!(backup_settings::notify, backup_settings::set_notify))
        .routes(routes!(templates::list))
        .routes(routes!(templates::show, templates::update, templates::delete))
        .routes(routes!(templates::configure))
        .routes(routes!(catalog::list))
        .routes(routes!(catalog::set, catalog::delete))
        .routes(routes!(nodes::list))
        .routes(routes!(nodes::show, nodes::update, nodes::remove))
        .routes(routes!(nodes::drives))
        .routes(routes!(power::of_host))
        .routes(routes!(settings::of_node))
        .routes(routes!(nodes::cordon))
        .routes(routes!(nodes::uncordon))
        .routes(routes!(migration::evacuate))
        .routes(routes!(migration::restore))
        .routes(routes!(migration::cancel))
        .routes(routes!(replica::set, replica::delete))
        .routes(routes!(replica::safety))
        .routes(routes!(cluster::status))
        .routes(routes!(power::last_reboot, power::reboot, power::cancel_reboot))
        .routes(routes!(power::update))
        .routes(routes!(settings::show, settings::of_cluster))
        .routes(routes!(cluster::find))
        .routes(routes!(cluster::upgrade))
        .routes(routes!(cluster::add_https_ca))
        .routes(routes!(cluster::retire_https_ca))
        .routes(routes!(cluster::replace_node_ca))
        .routes(routes!(cloud_init::show_defaults, cloud_init::replace_defaults))
        .routes(routes!(cluster::list_join_tokens, cluster::create_join_token))
        .routes(routes!(cluster::revoke_join_token))
        .routes(routes!(net::show))
        .routes(routes!(net::list_peers, net::add_peer))
        .routes(routes!(net::show_peer, net::remove_peer))
        .routes(routes!(forwards::list, forwards::add))
        .routes(routes!(forwards::delete))
        .routes(routes!(forwards::obstacle))
        .routes(routes!(firewall::list, firewall::change))
        .routes(routes!(firewall::check))
        .routes(routes!(firewall::storage, firewall::change_storage))
        .routes(routes!(firewall::access))
        .routes(routes!(tokens::list, tokens::create))
        .routes(routes!(tokens::revoke))
        .routes(routes!(session::create_link))
        .routes(routes!(sso::map, sso::unmap))
        .routes(routes!(events::history))
        .routes(routes!(events::audit))
        .routes(routes!(schema::apply))
        .routes(routes!(schema::vm_settings))
        .routes(routes!(health::numbers))
        .routes(routes!(discovery::targets))
        .layer(from_fn(conditional::layer))
        .routes(routes!(session::show, session::sign_in, session::sign_out))
        .routes(routes!(sign_in::show_code, sign_in::approve, sign_in::refuse))
        .routes(routes!(batch::send))
        .routes(routes!(usage::show))
        .routes(routes!(usage::of_node))
        .routes(routes!(backup_settings::sheet))
        .routes(routes!(tasks::list))
        .routes(routes!(tasks::show, tasks::cancel))
        // The outermost is first. Each call of `layer` adds a box, which a request clones again in each layer around it.
        .layer((
            from_fn(layers::deadline),
            from_fn_with_state(app.clone(), freshness::layer),
            from_fn_with_state(app.clone(), refusal::confirm_after),
            DefaultBodyLimit::max(crate::BODY_LIMIT_BYTES),
        ));
    // Transfers and streams have no deadline.
    let lasting = OpenApiRouter::default()
        .routes(routes!(cluster::backup))
        .routes(routes!(templates::from_catalog))
        .routes(routes!(templates::refresh))
        .routes(routes!(sso::show, sso::set, sso::unset))
        .routes(routes!(objects::kinds))
        .routes(routes!(objects::list, objects::change))
        .routes(routes!(objects::show, objects::put, objects::delete))
        .routes(routes!(uploads::plan))
        .routes(routes!(uploads::import))
        .routes(routes!(backup_settings::set_target, backup_settings::remove_target))
        .layer(DefaultBodyLimit::max(crate::BODY_LIMIT_BYTES))
        .routes(routes!(events::events))
        .layer(from_fn(conditional::layer))
        .routes(routes!(templates::add_version))
        .routes(routes!(imports::import))
        .routes(routes!(uploads::add))
        .routes(routes!(uploads::delete))
        .routes(routes!(console::console))
        .routes(routes!(console::vnc))
        .routes(routes!(console::logs))
        .routes(routes!(agent::exec))
        .routes(routes!(apps::show, apps::change))
        .routes(routes!(agent::announce_shell))
        .routes(routes!(agent::read_file, agent::write_file))
        .routes(routes!(power::shut_down, power::cancel_shutdown))
        .routes(routes!(doctor::report))
        .routes(routes!(doctor::acknowledge, doctor::unacknowledge))
        .routes(routes!(catalog::check))
        .routes(routes!(disks::list))
        .routes(routes!(disks::delete))
        .routes(routes!(disks::attach))
        .routes(routes!(disks::export))
        .routes(routes!(disks::export_of_vm))
        .routes(routes!(disks::copy))
        .routes(routes!(disks::undelete))
        .routes(routes!(disks::adopt))
        .routes(routes!(devices::scan))
        .routes(routes!(devices::add, devices::remove))
        .routes(routes!(pools::trial))
        .routes(routes!(domains::list))
        .routes(routes!(domains::import))
        .routes(routes!(domains::release))
        .routes(routes!(migration::migrate))
        .routes(routes!(replica::fail_over))
        .routes(routes!(snapshots::disks))
        .routes(routes!(snapshots::list, snapshots::create))
        .routes(routes!(snapshots::delete))
        .routes(routes!(snapshots::keep))
        .routes(routes!(snapshots::note))
        .routes(routes!(snapshots::restore))
        .routes(routes!(snapshots::copy))
        .routes(routes!(snapshots::to_template))
        .routes(routes!(backups::show, backups::delete))
        .routes(routes!(backups::create))
        .routes(routes!(backups::create_for_cluster))
        .routes(routes!(backups::verify))
        .routes(routes!(backups::restore))
        .routes(routes!(backups::directory))
        .routes(routes!(backups::file))
        .routes(routes!(backups::restore_files))
        .routes(routes!(backups::keep))
        .routes(routes!(backups::copy))
        .routes(routes!(backups::screen))
        .routes(routes!(backup_settings::prune))
        .routes(routes!(backup_settings::test_notify))
        .layer((
            from_fn_with_state(app.clone(), freshness::layer),
            from_fn_with_state(app.clone(), refusal::confirm_before),
            DefaultBodyLimit::disable(),
        ));
    let public = OpenApiRouter::default()
        .routes(routes!(sign_in::ways))
        .routes(routes!(sign_in::begin))
        .routes(routes!(sign_in::finish))
        .routes(routes!(sign_in::create_code))
        .routes(routes!(sign_in::poll))
        .layer(DefaultBodyLimit::max(SIGN_IN_BODY_MAX))
        .routes(routes!(health::healthz))
        .routes(routes!(health::readyz));
    OpenApiRouter::with_openapi(openapi::Document::openapi()).merge(quick).merge(lasting).merge(public)
}

/// The whole router: the API, its description, and the panel for all other paths.
pub(crate) fn router(app: App, files: panel::Panel) -> Router {
    let router = Router::from(api(&app))
        .route(paths::OPENAPI, axum::routing::get(openapi::serve))
        .layer((
            from_fn_with_state(app.clone(), witness::layer),
            axum::Extension(Arc::new(VmList::default())),
            axum::Extension(schema::Apply::default()),
        ))
        .fallback(async move |method, uri, headers| panel::serve(files, &method, &uri, &headers))
        .layer(from_fn_with_state(app.clone(), layers::observed))
        .with_state(app);
    batch::within(router)
}
