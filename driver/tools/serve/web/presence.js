// Tells the server that one of its pages is open, so that the server of raftmon run --serve outlives its run.
"use strict";

const reportPresence = () => fetch("/presence").catch(() => null);
reportPresence();
setInterval(reportPresence, 60_000);
