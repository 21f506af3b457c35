//! What the programs in the containers do: a task ends after a few seconds, and the busy ones share a load.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use kagero_interfaces::clock::Clock;
use tokio::time::sleep;

use crate::world::World;

pub(super) const TASK_IMAGE: &str = "kagero.dev/task:1";
pub(super) const BUSY_IMAGE: &str = "kagero.dev/busy:1";
const TASK_TIME: Duration = Duration::from_secs(4);
const INTERVAL: Duration = Duration::from_millis(250);

/// The machine and the id of each running container whose image's name begins with `image`.
pub(super) fn running(world: &World, image: &str) -> Vec<(String, String)> {
    let mut found = Vec::new();
    for (name, ids) in world.running_containers() {
        let has_image = |id: &String| {
            world
                .machine(&name)
                .with(|it| it.containers[id].image.starts_with(image))
        };
        found.extend(
            ids.into_iter()
                .filter(has_image)
                .map(|id| (name.clone(), id)),
        );
    }
    found
}

/// `load` is in thousandths of a processor.
pub(super) async fn run(world: World, load: Rc<Cell<u64>>) {
    loop {
        sleep(INTERVAL).await;
        for (name, id) in running(&world, TASK_IMAGE) {
            let machine = world.machine(&name);
            if machine.with(|it| it.start_times[&id]) + TASK_TIME <= world.elapsed() {
                let now = machine.clock().wall_time();
                machine.with(|it| it.exit_container(&id, 0, now));
            }
        }
        let busy = running(&world, BUSY_IMAGE);
        for (name, id) in &busy {
            let nanos = INTERVAL.as_nanos() as u64 * load.get() / 1_000 / busy.len() as u64;
            world
                .machine(name)
                .with(|it| *it.cpu_nanos.entry(id.clone()).or_default() += nanos);
        }
    }
}
