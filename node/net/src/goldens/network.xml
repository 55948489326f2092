<network xmlns:dnsmasq="http://libvirt.org/schemas/network/dnsmasq/1.0">
  <name>waifud</name>
  <uuid>6f7a3a4e-3e4b-4b43-9a35-0d8a4e6a8a11</uuid>
  <forward mode="open"/>
  <bridge name="waifubr0" stp="off" delay="0"/>
  <mtu size="1420"/>
  <domain name="waifu.internal"/>
  <dns>
    <forwarder addr="9.9.9.9"/>
  </dns>
  <ip family="ipv4" address="10.77.3.1" prefix="24">
    <dhcp>
      <host mac="52:54:0a:4d:03:02" ip="10.77.3.2"/>
      <host mac="52:54:0a:4d:03:03" ip="10.77.3.3"/>
    </dhcp>
  </ip>
  <dnsmasq:options>
    <dnsmasq:option value="dhcp-option=3,10.77.3.1"/>
    <dnsmasq:option value="dhcp-option=121,169.254.169.254/32,10.77.3.1,0.0.0.0/0,10.77.3.1,10.77.0.0/16,10.77.3.1"/>
    <dnsmasq:option value="dhcp-option=119,waifu.internal"/>
    <dnsmasq:option value="dhcp-ignore-names"/>
    <dnsmasq:option value="no-hosts"/>
    <dnsmasq:option value="interface=waifu0"/>
    <dnsmasq:option value="no-dhcp-interface=waifu0"/>
    <dnsmasq:option value="no-negcache"/>
    <dnsmasq:option value="server=/waifu.internal/127.0.0.1#7453"/>
    <dnsmasq:option value="server=/77.10.in-addr.arpa/127.0.0.1#7453"/>
    <dnsmasq:option value="dhcp-range=set:foreign,10.77.0.0,static,255.255.0.0,10.77.255.255"/>
    <dnsmasq:option value="dhcp-option=tag:foreign,121,169.254.169.254/32,10.77.3.1,0.0.0.0/0,10.77.3.1"/>
  </dnsmasq:options>
</network>
