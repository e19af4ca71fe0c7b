<?xml version="1.0"?>
<!DOCTYPE platform SYSTEM "https://simgrid.org/simgrid.dtd">
<platform version="4.1">
  <!-- Rings of even and odd size, with a limit on the traffic through each host. -->
  <zone id="world" routing="Full">
    <cluster id="ring" prefix="n" suffix="" radical="0-11" speed="8Gf" bw="20MBps" lat="3ms"
             topology="TORUS" topo_parameters="4,3" limiter_link="33MBps"/>
  </zone>
</platform>
