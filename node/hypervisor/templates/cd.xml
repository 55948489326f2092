<disk type="file" device="cdrom">
      <driver name="qemu" type="raw"/>
      {%- if let Some(path) = path %}
      <source file="{{ path }}"/>
      {#- As for the seed in domain.xml. #}
      {%- if path.ends_with(".seed") %}
      <backingStore/>
      {%- endif %}
      {%- endif %}
      <target dev="{{ target }}" bus="{{ bus }}"/>
      <readonly/>
      {%- if let Some((controller, unit)) = address %}
      <address type="drive" controller="{{ controller }}" bus="0" target="0" unit="{{ unit }}"/>
      {%- endif %}
    </disk>
