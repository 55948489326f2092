<disk type="file" device="cdrom">
      <driver name="qemu" type="raw"/>
      {%- if let Some(path) = path %}
      <source file="{{ path }}"/>
      {%- endif %}
      <target dev="{{ target }}" bus="{{ bus }}"/>
      <readonly/>
      {%- if let Some((controller, unit)) = address %}
      <address type="drive" controller="{{ controller }}" bus="0" target="0" unit="{{ unit }}"/>
      {%- endif %}
    </disk>
