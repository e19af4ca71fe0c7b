<?xml version="1.0"?>
<!DOCTYPE platform SYSTEM "https://simgrid.org/simgrid.dtd">
<platform version="4.1">
  <!-- Listed hosts and a cabinet around one backbone. One host is at times faster than nominal. -->
  <zone id="room" routing="Cluster">
    <host id="oak" speed="2Gf"/>
    <host id="elm" speed="3Gf"/>
    <trace id="boost" periodicity="3">
      0 0.5
      1 2.5
    </trace>
    <trace_connect kind="SPEED" trace="boost" element="oak"/>
    <link id="oak" bandwidth="30MBps" latency="1ms" sharing_policy="SPLITDUPLEX"/>
    <link id="elm" bandwidth="25MBps" latency="2ms"/>
    <host_link id="oak" up="oak_UP" down="oak_DOWN"/>
    <host_link id="elm" up="elm" down="elm"/>
    <cabinet id="rack" prefix="s" suffix="" radical="1-3" speed="4Gf" bw="20MBps" lat="500us"/>
    <backbone id="bus" bandwidth="45MBps" latency="3ms"/>
  </zone>
</platform>
