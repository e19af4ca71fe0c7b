<?xml version="1.0"?>
<!DOCTYPE platform SYSTEM "https://simgrid.org/simgrid.dtd">
<platform version="4.1">
  <!-- Three groups of two chassis with three blades, and bundles of different widths. -->
  <zone id="world" routing="Full">
    <cluster id="fly" prefix="n" suffix="" radical="0-17" speed="8Gf" bw="10MBps" lat="2ms"
             topology="DRAGONFLY" topo_parameters="3,2;2,3;3,1;1" limiter_link="24MBps"/>
  </zone>
</platform>
