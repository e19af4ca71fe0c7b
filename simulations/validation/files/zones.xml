<?xml version="1.0"?>
<!DOCTYPE platform SYSTEM "https://simgrid.org/simgrid.dtd">
<platform version="4.1">
  <!-- Two clusters and a zone of routers, joined by shortest routes. -->
  <zone id="world" routing="Floyd">
    <cluster id="east" prefix="e" suffix=".lab" radical="1-2,7" speed="2Gf" bw="50MBps" lat="100us"
             bb_bw="70MBps" bb_lat="1ms"/>
    <cluster id="west" prefix="w" suffix="" radical="0-1" speed="3Gf" bw="40MBps" lat="20us"
             sharing_policy="SHARED" limiter_link="35MBps" router_id="gate"
             bb_bw="33MBps" bb_lat="2ms" bb_sharing_policy="FATPIPE"/>
    <zone id="campus" routing="Dijkstra">
      <host id="desk" speed="1Gf"/>
      <host id="rack" speed="5Gf"/>
      <router id="north"/>
      <router id="south"/>
      <link id="a" bandwidth="25MBps" latency="1ms"/>
      <link id="b" bandwidth="60MBps" latency="3ms"/>
      <link id="c" bandwidth="45MBps" latency="200us"/>
      <route src="desk" dst="north"><link_ctn id="a"/></route>
      <route src="north" dst="south"><link_ctn id="b"/></route>
      <route src="south" dst="rack"><link_ctn id="c"/></route>
    </zone>
    <link id="ocean" bandwidth="80MBps" latency="40ms"/>
    <link id="land" bandwidth="55MBps" latency="5ms"/>
    <zoneRoute src="east" dst="campus" gw_src="eeast_router.lab" gw_dst="north"><link_ctn id="land"/></zoneRoute>
    <zoneRoute src="campus" dst="west" gw_src="south" gw_dst="gate"><link_ctn id="ocean"/></zoneRoute>
  </zone>
</platform>
