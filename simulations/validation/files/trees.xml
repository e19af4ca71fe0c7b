<?xml version="1.0"?>
<!DOCTYPE platform SYSTEM "https://simgrid.org/simgrid.dtd">
<platform version="4.1">
  <!-- Two fat trees with parallel cables, joined at two of their hosts. -->
  <zone id="world" routing="Full">
    <cluster id="low" prefix="l" suffix="" radical="0-2" speed="9Gf" bw="30MBps" lat="1ms"
             topology="FAT_TREE" topo_parameters="1;3;2;1" sharing_policy="SHARED"/>
    <cluster id="tall" prefix="t" suffix=".lab" radical="0-11" speed="8Gf" bw="12MBps" lat="2ms"
             topology="FAT_TREE" topo_parameters="3;2,3,2;1,2,1;2,2,2" limiter_link="25MBps"/>
    <link id="bridge" bandwidth="90MBps" latency="4ms"/>
    <zoneRoute src="low" dst="tall" gw_src="l1" gw_dst="t7.lab"><link_ctn id="bridge"/></zoneRoute>
  </zone>
</platform>
