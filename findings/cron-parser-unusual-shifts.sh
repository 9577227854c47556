#!/bin/sh
# cron-parser 5.10.7, which BullMQ uses, says that it handles "DST transitions correctly". Where the clocks
# change by one hour, as in Berlin, it runs a skipped time after the change, and a repeated time once. But
# it loses a daily job's run on Lord Howe Island, which skips 30 minutes, and runs a job twice at the station
# Troll, which repeats two hours. dkv converts local times itself (base/time/cron.ts).
#
# Output seen: runs on the day of the change: Berlin 1 and 2, Lord Howe 0, Troll 4
# Expected: Berlin 1 and 2, Lord Howe 1, Troll 2
set -eu
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
npm install --silent --prefix . cron-parser@5.10.7
cat >count.cjs <<'JS'
const { CronExpressionParser } = require("cron-parser");
function runsOn(day, cron, tz) {
  const currentDate = new Date(Date.parse(day) - 2 * 86_400_000);
  return CronExpressionParser.parse(cron, { tz, currentDate }).take(10)
    .filter((run) => run.toDate().toLocaleDateString("sv", { timeZone: tz }) === day).length;
}
console.log(
  `runs on the day of the change: Berlin ${runsOn("2030-03-31", "15 2 * * *", "Europe/Berlin")}`,
  `and ${runsOn("2030-10-27", "30 1,2 * * *", "Europe/Berlin")},`,
  `Lord Howe ${runsOn("2030-10-06", "15 2 * * *", "Australia/Lord_Howe")},`,
  `Troll ${runsOn("2030-10-27", "30 1,2 * * *", "Antarctica/Troll")}`,
);
JS
seen=$(node count.cjs)
echo "$seen"
[ "$seen" = "runs on the day of the change: Berlin 1 and 2, Lord Howe 0, Troll 4" ]
